package cli

import (
	"slices"
	"strings"

	"shoal/internal/renamed"
)

// For 0.7: its client runs these deleted names over SSH, although its user has typed today's. Each comes directly after --data-dir DIR.
var sentByOldClient = []string{"leave --lose-data", "uninstall --lose-data", "restore --name", "restore", "volume restore"}

// clientPath is what the client appends to $PATH in its shell on a host.
const clientPath = ":/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// fromOldClient returns today's command line for one of sentByOldClient, and any other unchanged. The old client does not announce itself,
// so it is recognized by the environment of its shell.
func fromOldClient(args []string, getenv func(string) string) []string {
	if len(args) < 3 || args[0] != "--data-dir" || getenv("LC_ALL") != "C" || !strings.Contains(getenv("PATH"), clientPath) {
		return args
	}
	for _, former := range sentByOldClient {
		words := strings.Fields(former)
		if end := 2 + len(words); end <= len(args) && slices.Equal(args[2:end], words) {
			return slices.Concat(args[:2], strings.Fields(renamed.Successor(former)), args[end:])
		}
	}
	return args
}
