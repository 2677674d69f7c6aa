package remote

import (
	"slices"
	"testing"
)

func TestConnectTimeoutIsOmittedOnWindows(t *testing.T) {
	for system, want := range map[string]bool{"linux": true, "darwin": true, "windows": false} {
		if options := sessionOptions(system); slices.Contains(options, "ConnectTimeout=30") != want {
			t.Errorf("%s: %v", system, options)
		}
	}
}
