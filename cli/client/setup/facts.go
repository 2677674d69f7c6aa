package setup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup/remote"
)

// The paths that hack/release/package/install.sh writes, for a shell. Like that script, they honour $DESTDIR.
const (
	prefixDir  = `"${DESTDIR:-}"/usr/local`
	configPath = `"${DESTDIR:-}"/etc/shoal/peer.yaml`
	tokenPath  = `"${DESTDIR:-}"` + tokenFile
	tokenFile  = "/etc/shoal/setup-token"
)

// facts are what a host says about itself before anything is uploaded.
type facts struct {
	system, machine, hostname string
	// skew is how far the host's clock is ahead of this machine's.
	skew time.Duration
	// missing are the required tools that the host lacks.
	missing []string
	systemd bool
	// binary is the path of `peer`, or empty. packaged says that a .deb or .rpm installed it.
	binary   string
	packaged bool
	// version is what `peer version` of that binary prints, or empty.
	version string
	// running says that peer.service is active.
	running bool
	config  config
	// clusterID, nodeName and cidrs are empty unless the data directory holds a peer.
	clusterID, nodeName string
	cidrs               clusterCIDRs
	// left and removed are the data directory's marks.
	left, removed bool
	// joinedAsGuest says that the data directory holds a guest.
	joinedAsGuest bool
}

// factsScript prints KEY=VALUE lines. It does not read /etc/os-release: what a peer needs is probed, not derived from the distribution.
const factsScript = `
echo "system=$(uname -s)"; echo "machine=$(uname -m)"; echo "hostname=$(uname -n)"; echo "time=$(date +%s)"
for tool in tar gzip sha256sum mktemp head; do command -v $tool >/dev/null || echo "missing=$tool"; done
if [ -d "${DESTDIR:-}"/run/systemd/system ]; then
	echo systemd=1
	if systemctl is-active --quiet peer; then echo running=1; fi
fi
if [ -x ` + prefixDir + `/bin/peer ]; then binary="${DESTDIR:-}/usr/local/bin/peer"
elif [ -x "${DESTDIR:-}"/usr/bin/peer ]; then binary="${DESTDIR:-}/usr/bin/peer"; echo packaged=1
else binary=
fi
if [ -n "$binary" ]; then echo "binary=$binary"; echo "version=$("$binary" version 2>/dev/null </dev/null)"; fi`

func inspect(ctx context.Context, shell *remote.Shell) (facts, error) {
	out, err := shell.Run(ctx, factsScript)
	if err != nil {
		return facts{}, err
	}
	f := parseFacts(out, time.Now())
	if f.config, err = readConfig(ctx, shell); err != nil {
		return f, err
	}
	out, err = shell.Run(ctx, `cd "${DESTDIR:-}"`+connect.Quote(f.config.dataDir)+` 2>/dev/null || exit 0
for mark in left removed; do if [ -e $mark ]; then echo $mark; fi; done
if [ -e identity/guest.json ]; then echo guest; fi
if [ -e identity ]; then cat identity/identity.json; fi`)
	if err != nil {
		return f, err
	}
	marks, manifest, found := strings.Cut(out, "{")
	f.left, f.removed = strings.Contains(marks, "left"), strings.Contains(marks, "removed")
	f.joinedAsGuest = strings.Contains(marks, "guest")
	if !found {
		return f, nil
	}
	var identity struct {
		ClusterID, Name          string
		ClusterCIDR, ServiceCIDR netip.Prefix
	}
	if err := json.Unmarshal([]byte("{"+manifest), &identity); err != nil || identity.ClusterID == "" {
		return f, fmt.Errorf("%s/identity/identity.json is damaged", f.config.dataDir)
	}
	f.clusterID, f.nodeName = identity.ClusterID, identity.Name
	var noted struct{ SecondPods, SecondServices netip.Prefix }
	out, err = shell.Run(ctx, `cat "${DESTDIR:-}"`+connect.Quote(f.config.dataDir+"/host.json")+" 2>/dev/null || true")
	_ = json.Unmarshal([]byte(out), &noted) // without the file, the cluster refuses an IPv6 collision when the host joins
	f.cidrs = clusterCIDRs{identity.ClusterCIDR, identity.ServiceCIDR, []netip.Prefix{noted.SecondPods, noted.SecondServices}}
	return f, err
}

func parseFacts(out string, now time.Time) facts {
	values := url.Values{}
	for line := range strings.Lines(out) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		values.Add(key, value)
	}
	f := facts{
		system: values.Get("system"), machine: values.Get("machine"), hostname: values.Get("hostname"), missing: values["missing"],
		systemd: values.Has("systemd"), binary: values.Get("binary"), packaged: values.Has("packaged"), running: values.Has("running"),
		version: values.Get("version"),
	}
	if seconds, err := strconv.ParseInt(values.Get("time"), 10, 64); err == nil {
		f.skew = time.Unix(seconds, 0).Sub(now)
	}
	return f
}

// name is the name that the host's node has, or will get.
func (f *facts) name() string { return cmp.Or(f.nodeName, f.config.name, strings.ToLower(f.hostname)) }

// arch is the host's architecture as archives name it, or empty if there is no such archive.
func (f *facts) arch() string {
	return map[string]string{"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64"}[f.machine]
}
