package cli

import (
	"encoding/json"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"shoal/cli/client/stdio"
	"shoal/peer/ops/upgrade"
)

// version is set by the linker: -X shoal/cli.version=…
var version = "dev"

// Version is the version of this program.
func Version() string { return version }

// kubernetesVersion is the release whose API and kubectl are carried along:
// the staging module v0.37.2 belongs to v1.37.2.
func kubernetesVersion() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	for _, module := range info.Deps {
		if module.Path != "k8s.io/kubectl" {
			continue
		}
		if module.Replace != nil {
			module = module.Replace
		}
		return "v1" + strings.TrimPrefix(module.Version, "v0")
	}
	return "unknown"
}

type versionCommand struct {
	Short  bool   `help:"Show only the version of this binary."`
	Output string `short:"o" help:"Output format: text or json. json includes the data formats that this binary reads and writes." enum:"text,json" default:"text"`
}

// Run prints the versions; it asks no peer.
func (v *versionCommand) Run(std stdio.Streams) error {
	if v.Output == "json" {
		encoder := json.NewEncoder(std.Out)
		encoder.SetIndent("", "  ")
		return encoder.Encode(upgrade.About(version))
	}
	if v.Short {
		_, err := fmt.Fprintln(std.Out, version)
		return err
	}
	_, err := fmt.Fprintf(std.Out, "shoal %s (version %s, Kubernetes %s, %s, %s/%s)\n", version, upgrade.Release, kubernetesVersion(),
		runtime.Version(), runtime.GOOS, runtime.GOARCH)
	return err
}
