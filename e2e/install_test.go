package e2e

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A pod that answers SIGTERM, so that nobody waits for its grace period.
const patientPod = `{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: main, image: "` + testImage + `", args: [serve, "8080"]}]}}`

// driversVolume does what a CSI driver does for a pod, and what the peer writes down of that.
const driversVolume = `set -e
staging=/var/lib/kubelet/plugins/kubernetes.io/csi/disks.shoal.test/1/globalmount
target=/var/lib/kubelet/pods/uid/volumes/kubernetes.io~csi/shoal/mount
mkdir -p $staging $target
mount -t tmpfs tmpfs $staging
mount --bind $staging $target
echo '{"1": {"driver": "disks.shoal.test", "staging": "'$staging'", "pods": {"uid": {"target": "'$target'"}}}}' >/var/lib/shoal/node/csi.json`

// rpm is how the machines call it: Debian's has its database in the user's home directory.
const rpm = "rpm --dbpath /var/lib/rpm "

// TestPackages installs the .deb on an empty machine, founds a cluster and removes the package. The .rpm goes on from the data, and when it is
// removed too, nothing is left but what was asked to stay.
func TestPackages(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	packed := pack(t, tools.peer, "amd64", "deb", "rpm")
	take(t, m, packed["deb"], "/tmp/shoal.deb")
	take(t, m, packed["rpm"], "/tmp/shoal.rpm")
	take(t, m, tools.image, "/tmp/image.tar")

	wants(t, m.does(t, "dpkg -i /tmp/shoal.deb"), "systemctl enable --now peer")
	release := regexp.MustCompile(`\(version ([0-9.]+),`).FindStringSubmatch(m.does(t, "peer version"))[1]
	wants(t, m.does(t, "cat /var/lib/dpkg/status"), "Version: "+release+".")
	wants(t, filepath.Base(packed["rpm"]), "shoal-"+release+".")
	checkNotices(t, m, "usr")
	runsLab(t, m)
	unit := read(t, filepath.Join(m.root, "usr/lib/systemd/system/peer.service"))
	start := regexp.MustCompile(`(?m)^ExecStart=(.*)$`).FindStringSubmatch(unit)[1]
	m.does(t, "echo 'cgroup-parent: "+m.peer.Cgroup+"' >>/etc/shoal/peer.yaml; echo 'name: first' >>/etc/shoal/peer.yaml")
	m.start(t, start)
	m.does(t, "peer image import /tmp/image.tar && echo '"+patientPod+"' | peer apply -f - && peer wait --for=condition=Ready pod/web --timeout=60s")

	m.refuses(t, "peer uninstall --yes", "default/web", "/var/lib/shoal", "first is the only peer of its cluster", "nothing was changed")
	m.does(t, "peer get pod web")

	wants(t, m.does(t, "dpkg -r shoal"), "the data stay in /var/lib/shoal")
	m.still(t)

	m.does(t, rpm+"-i /tmp/shoal.rpm")
	checkNotices(t, m, "usr")
	m.start(t, start)
	m.does(t, "peer wait --for=condition=Ready pod/web --timeout=60s")
	m.does(t, driversVolume)
	wants(t, m.does(t, rpm+"-e shoal"), "the data stay in /var/lib/shoal")
	m.still(t)

	wants(t, m.does(t, "dpkg -P shoal"), "only peer of its cluster", "/var/lib/shoal/peer uninstall --allow data-loss")
	wants(t, m.does(t, "/var/lib/shoal/peer uninstall --allow data-loss --yes"), "Nothing of Shoal is left on this host.")
	m.does(t, "rm -r /tmp/* /etc/shoal") // the settings that two packages have saved for their user
	m.clean(t)
}

// TestBadPackages offers packages of another processor, half-written ones, and a full disk, to a machine that has a good one.
func TestBadPackages(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	for name, packed := range map[string]map[string]string{
		"good": pack(t, standIn(t, "/bin/sh"), "amd64"),
		// It runs here as little as one for another processor: the machine has no such file.
		"foreign": pack(t, standIn(t, "/usr/bin/env bash"), "arm64"),
	} {
		for format, file := range packed {
			take(t, m, file, "/tmp/"+name+"."+format)
		}
	}
	m.does(t, "cd /tmp; for format in deb rpm gz; do head -c 700000 good.$format >half.$format; done; mount -t tmpfs -o size=2500k tmpfs /usr/bin")
	const fill, empty = "head -c 1000000 /dev/zero >/usr/bin/others", "rm /usr/bin/others"
	for _, by := range []struct {
		name, install, remove string
		foreign, half, full   string
	}{
		{"deb", "dpkg -i /tmp/%s.deb", "dpkg -P shoal", "does not match system", "unexpected end of file", "No space left on device"},
		{"rpm", rpm + "-U --replacepkgs /tmp/%s.rpm", rpm + "-e shoal", "is intended for a different architecture", "does not verify", "more space on the /usr/bin filesystem"},
		{
			"gz", "cd /tmp; rm -rf shoal-*; tar -xzf %s.gz && PREFIX=/usr sh shoal-*/install.sh", "rm -r /usr/bin/peer /tmp/shoal-*",
			"bin/peer does not run on this machine", "Unexpected EOF in archive", "/usr/bin/peer could not be written; nothing was changed",
		},
	} {
		m.does(t, fmt.Sprintf(by.install, "good"))
		before := m.does(t, "find /etc /usr -type f | xargs sha256sum")
		m.refuses(t, fmt.Sprintf(by.install, "foreign"), by.foreign)
		m.refuses(t, fmt.Sprintf(by.install, "half"), by.half)
		m.does(t, fill)
		m.refuses(t, fmt.Sprintf(by.install, "good"), by.full)
		m.does(t, empty)
		if after := m.does(t, "find /etc /usr -type f | xargs sha256sum"); after != before {
			t.Errorf("%s: before:\n%s\nafter:\n%s", by.name, before, after)
		}
		m.does(t, by.remove)
	}
	m.does(t, "cd /tmp && tar -xzf good.gz && rm shoal-*/LICENSE")
	m.refuses(t, "PREFIX=/usr sh /tmp/shoal-*/install.sh", "missing or damaged: unpack the archive again; nothing was changed")
	m.refuses(t, "PREFIX='/opt/my programs' sh /tmp/shoal-*/install.sh", "a path without spaces", "nothing was changed")
}

// TestInstall clones the repository by a URL, so the last commit, installs from there, founds a cluster and removes everything.
func TestInstall(t *testing.T) {
	t.Parallel()
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	m := newMachine(t)
	clone := filepath.Join(t.TempDir(), "shoal")
	if err := run(root, "git", "clone", "--quiet", "--depth", "1", "file://"+root, clone); err != nil {
		t.Fatal(err)
	}
	// What is built already need not be built again, if it is the same: go build and hack/build/embedded.sh look.
	script := `cd "$1"; mkdir -p bin; cp "$2" bin/; cp "$3"/bin/peer-* bin/; cp "$3"/runtime/containerd/embedded/binary/*.zst runtime/containerd/embedded/binary/
just=just; command -v just >/dev/null || just="npx -y rust-just@1.40"
$just ldflags="-s -w -X shoal/cli.version=` + testedVersion + `" install`
	command := exec.CommandContext(t.Context(), "bash", "-ec", script, "install", clone, tools.peer, root)
	command.Env = append(os.Environ(), "DESTDIR="+m.root)
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	checkNotices(t, m, "usr/local")
	runsLab(t, m)
	take(t, m, tools.image, "/tmp/image.tar")
	m.start(t, "peer join --name second --cgroup-parent "+m.peer.Cgroup)
	m.does(t, "peer image import /tmp/image.tar && echo '"+patientPod+"' | peer apply -f - && peer wait --for=condition=Ready pod/web --timeout=60s")
	wants(t, m.does(t, "yes | peer uninstall --allow data-loss"),
		"This deletes cluster", "/usr/local/bin/peer", "Go on?", "Nothing of Shoal is left on this host.")
	m.does(t, "rm /tmp/*")
	m.clean(t)
}

// TestPackagesAreReproducible packs one program twice: the same input gives the same bytes.
func TestPackagesAreReproducible(t *testing.T) {
	t.Parallel()
	program := standIn(t, "/bin/sh")
	var sums [2]string
	for i := range sums {
		packed := pack(t, program, "arm64")
		for _, format := range []string{"deb", "rpm", "gz"} {
			sums[i] += fmt.Sprintf("%s %x\n", filepath.Base(packed[format]), sha256.Sum256([]byte(read(t, packed[format]))))
		}
	}
	if sums[0] != sums[1] {
		t.Errorf("it was packed into\n%sand into\n%s", sums[0], sums[1])
	}
}

// runsLab runs the installed peer's demo on a machine that has no checkout and no compiler.
func runsLab(t *testing.T, m *machine) {
	t.Helper()
	wants(t, m.does(t, "peer lab --once --peers 1 --web-address 127.0.0.1:0"), "https://web.lab.test/ at peer-1", "hello from web-")
	m.does(t, "umount /run/netns; rmdir /run/netns") // iproute2's directory, which other programs may use
}

// checkNotices compares the third-party notices that are installed below a prefix with those that the peer prints.
func checkNotices(t *testing.T, m *machine, prefix string) {
	t.Helper()
	installed := read(t, filepath.Join(m.root, prefix, "share/doc/shoal/THIRD-PARTY-NOTICES.txt"))
	if !strings.Contains(installed, "\ngithub.com/opencontainers/runc v") {
		t.Errorf("the installed notices lack runc, which only embedded binaries contain: %.500s", installed)
	}
	wants(t, m.does(t, "peer licenses | sha256sum"), fmt.Sprintf("%x", sha256.Sum256([]byte(installed))))
}

// standIn is a small program that can be packed like the peer: a megabyte that does not compress, behind a script.
func standIn(t *testing.T, interpreter string) string {
	t.Helper()
	bulk := make([]byte, 1e6)
	_, _ = rand.Read(bulk)
	program := filepath.Join(t.TempDir(), "peer")
	script := "#!" + interpreter + "\n[ \"$1\" != manual ] || echo a page >\"$2/peer.1\"\nexit 0\n"
	if err := os.WriteFile(program, append([]byte(script), bulk...), 0o755); err != nil {
		t.Fatal(err)
	}
	return program
}

// pack makes packages of a program, in the given formats or in all. They are found by the last part of their name: deb, rpm, gz.
func pack(t *testing.T, program, arch string, formats ...string) map[string]string {
	t.Helper()
	dir := t.TempDir()
	if err := run("..", "bash", append([]string{"hack/release/pack.sh", program, arch, dir}, formats...)...); err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	packed := map[string]string{}
	for _, file := range files {
		packed[strings.TrimPrefix(filepath.Ext(file), ".")] = file
	}
	return packed
}

// take copies a file onto the machine.
func take(t *testing.T, m *machine, file, to string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(m.root, to), []byte(read(t, file)), 0o644); err != nil {
		t.Fatal(err)
	}
}
