package firewall

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal/internal/atomicfile"
)

// firewalld gets a zone for the pods' interfaces, and a policy that lets the zone forward. It accepts established and translated connections itself.
const (
	zoneFile   = "/etc/firewalld/zones/" + firewalldZone + ".xml"
	policyFile = "/etc/firewalld/policies/" + firewalldZone + "-pods.xml"
	policy     = `<?xml version="1.0" encoding="utf-8"?>
<policy target="ACCEPT">
  <description>Written by peer fix-firewall.</description>
  <ingress-zone name="` + firewalldZone + `"/>
  <egress-zone name="ANY"/>
</policy>
`
)

func zone(apiPort uint16) string {
	lines := []string{
		`<?xml version="1.0" encoding="utf-8"?>`, `<zone>`, `  <description>Written by peer fix-firewall.</description>`,
		`  <interface name="` + podLinks + `+"/>`, `  <forward/>`,
	}
	for _, x := range exceptions(input, inet, apiPort) {
		if !x.fromPods || x.firstPort == 0 { // a zone with the default target accepts ICMP
			continue
		}
		element := fmt.Sprintf(`<port port="%d" protocol="%s"/>`, x.firstPort, x.protocol)
		if x.destination.IsValid() {
			element = fmt.Sprintf(`<rule family="ipv4"><destination address="%s"/>%s<accept/></rule>`, x.destination, element)
		}
		lines = append(lines, "  "+element)
	}
	return strings.Join(lines, "\n") + "\n</zone>\n"
}

// addZone reloads firewalld only if it has to, because a reload discards the administrator's runtime configuration.
func addZone(ctx context.Context, t *table, apiPort uint16) (changed bool, err error) {
	for _, file := range []struct{ path, content string }{{zoneFile, zone(apiPort)}, {policyFile, policy}} {
		if present, _ := os.ReadFile(file.path); string(present) == file.content {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(file.path), 0o750); err != nil {
			return false, err
		}
		if err := atomicfile.Write(file.path, []byte(file.content), atomicfile.Durable); err != nil {
			return false, err
		}
		changed = true
	}
	if !changed && t.hasZone() {
		return false, nil
	}
	if !changed {
		// The table is incomplete during a reload, and firewalld responds only afterwards.
		zones, err := run(ctx, "", "firewall-cmd", "--get-zones")
		if err != nil || slices.Contains(strings.Fields(zones), firewalldZone) {
			return false, err
		}
	}
	_, err = run(ctx, "", "firewall-cmd", "--reload")
	return true, err
}

// removeZone deletes the policy first: firewalld refuses a configuration whose policy names a missing zone.
func removeZone(ctx context.Context, loaded bool) error {
	// firewalld keeps a backup when it rewrites a file, as --runtime-to-permanent does.
	for _, path := range []string{policyFile, policyFile + ".old", zoneFile, zoneFile + ".old"} {
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	if !loaded {
		return nil
	}
	_, err := run(ctx, "", "firewall-cmd", "--reload")
	return err
}
