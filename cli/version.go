package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/peer/maintenance/upgrade"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/fence"
)

// version is set by the linker: -X shoal/cli.version=…
var version = "dev"

// Version returns the version of this binary.
func Version() string { return version }

type versionCommand struct {
	Short  bool   `help:"Show only the version of this binary."`
	Output string `short:"o" help:"Output format: text or json. json includes the data formats that this binary reads and writes." enum:"text,json" default:"text"`
}

// Run prints the versions of this binary. It does not contact a peer.
func (v *versionCommand) Run(std stdio.Streams) error {
	if self, err := os.Executable(); err == nil {
		if err := checkStaged(self, os.Getppid()); err != nil {
			return err
		}
	}
	if v.Output == "json" {
		encoder := json.NewEncoder(std.Out)
		encoder.SetIndent("", "  ")
		return encoder.Encode(upgrade.About(version))
	}
	if v.Short {
		_, err := fmt.Fprintln(std.Out, version)
		return err
	}
	_, err := fmt.Fprintf(std.Out, "shoal %s\n", client.VersionLine(version))
	return err
}

// checkStaged fails if a peer has staged this binary for an upgrade, and the binary could not take over that peer's helpers.
//
// The peer asks a staged binary for its version before it changes anything, and reports a failure to the user of `peer upgrade`. A refusal
// at the start would cost two restarts, and would reach only the log.
func checkStaged(binary string, parent int) error {
	if !strings.HasSuffix(binary, upgrade.Next) {
		return nil
	}
	if stateDir, isPeer := fence.DirOf(parent); isPeer {
		return containerd.CheckHelpers(string(stateDir))
	}
	return nil
}
