package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"shoal/sim/lab"
)

// recipe is an image that stands in for one of the suite's, with the behaviour that the specs ask of it.
type recipe struct {
	names  []string // as in upstream's test/utils/image/manifest.go, without the registry
	how    v1.Config
	files  map[string]string // path in the image → file of this machine
	texts  map[string]string // path in the image → script
	links  map[string]string // path in the image → link target
	setuid map[string]string // path in the image → binary of this machine, installed setuid root
	serves map[string]string // name and tag in agnhost's fake registry → image of another recipe
}

// searchPath is upstream's PATH. It includes sbin, because specs run a node's administration tools through containers.
const searchPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// recipes are the images that specs use. All have the userland of this machine's Debian.
func (o *options) recipes() []recipe {
	source := func(path string) string { return filepath.Join(o.Source, "test/images", path) }
	tool := func(name string) string { return filepath.Join(o.Tools, name) }
	pause := "pause:3.10.2"
	agnhost := func(more map[string]string) map[string]string {
		files := map[string]string{"agnhost": tool("agnhost"), "localhost.crt": source("agnhost/porter/localhost.crt"), "localhost.key": source("agnhost/porter/localhost.key")}
		maps.Copy(files, more)
		return files
	}
	entry := func(cmd ...string) v1.Config {
		return v1.Config{Entrypoint: []string{"/agnhost"}, Cmd: cmd, Env: []string{searchPath}, WorkingDir: "/"}
	}
	shell := v1.Config{Cmd: []string{"sh"}, Env: []string{searchPath}}
	noGroups := map[string]string{"etc/group": "root:x:0:\nnogroup:x:65534:\n"} // specs read numbers of groups from ls
	nonRoot := shell
	nonRoot.User = "1234"
	script := func(path string) v1.Config {
		return v1.Config{Entrypoint: []string{path}, Env: []string{searchPath}}
	}
	return []recipe{
		{names: []string{pause}, how: script("/pause"), texts: map[string]string{"pause": "#!/bin/sh\ntrap 'exit 0' TERM INT\nwhile :; do sleep 86400 & wait; done\n"}},
		{
			names: []string{"e2e-test-images/agnhost:2.66.1", "e2e-test-images/agnhost:2.55"}, how: entry("pause"), files: agnhost(nil),
			links: map[string]string{"agnhost-2": "agnhost"}, texts: map[string]string{"coredns": nameServer, "usr/local/bin/iperf": throughput}, serves: map[string]string{"pause:testing": pause},
		},
		{names: []string{"e2e-test-images/nautilus:1.8"}, how: entry("test-webserver"), files: agnhost(map[string]string{
			"data.json": source("nautilus/html/data.json"), "nautilus.jpg": source("nautilus/html/nautilus.jpg"),
		})},
		{names: []string{"e2e-test-images/kitten:1.8"}, how: entry("test-webserver"), files: agnhost(map[string]string{
			"data.json": source("kitten/html/data.json"), "kitten.jpg": source("kitten/html/kitten.jpg"),
		})},
		{
			names: []string{"e2e-test-images/busybox:1.37.0-2", "e2e-test-images/busybox:1.36.1-1"}, how: shell, texts: noGroups,
			// A spec compares an error message of /bin/sh with busybox's. Specs that need bash (see userland) find sh through $PATH.
			links: map[string]string{"bin/sh": "busybox", "usr/local/bin/sh": "/bin/bash"},
		},
		{
			names: []string{"e2e-test-images/glibc-dns-testing:2.1.1", "e2e-test-images/ipc-utils:1.4", "distroless-iptables:v0.9.9"},
			how:   shell, texts: noGroups,
		},
		{names: []string{"e2e-test-images/nonroot:1.5"}, how: nonRoot},
		{names: []string{"e2e-test-images/nonewprivs:1.4"}, how: v1.Config{Cmd: []string{"nnp"}, Env: shell.Env}, setuid: map[string]string{"usr/local/bin/nnp": tool("nonewprivs")}},
		{names: []string{"e2e-test-images/nginx:1.27.0-2", "e2e-test-images/nginx:1.28.0-2"}, how: script("/docker-entrypoint.sh"), texts: map[string]string{
			"docker-entrypoint.sh":            "#!/bin/sh\ntrap 'exit 0' TERM INT QUIT\nhttpd -f -p 80 -h /usr/share/nginx/html & wait\n",
			"usr/share/nginx/html/index.html": "<title>Welcome to nginx!</title>\n",
		}},
		{names: []string{"e2e-test-images/regression-issue-74839:1.5"}, how: script("/server"), files: map[string]string{"server": tool("regression-issue-74839")}},
		{names: []string{"etcd:3.7.0-0"}, how: script("/usr/local/bin/etcd"), files: map[string]string{"usr/local/bin/etcd": tool("etcd")}},
		{names: []string{"sig-storage/hostpathplugin:v1.17.1"}, how: script("/hostpathplugin"), files: map[string]string{"hostpathplugin": tool("csinode")}},
		{names: []string{"sig-storage/csi-node-driver-registrar:v2.17.0", "sig-storage/livenessprobe:v2.19.0"}, how: script("/csinode"), files: map[string]string{"csinode": tool("csinode")}},
		{names: []string{"sig-storage/csi-provisioner:v6.3.0"}, how: script("/csi-provisioner"), files: map[string]string{"csi-provisioner": tool("csi-provisioner")}},
		{names: []string{"sig-storage/csi-attacher:v4.12.0"}, how: script("/csi-attacher"), files: map[string]string{"csi-attacher": tool("csi-attacher")}},
		{names: []string{"sig-storage/csi-resizer:v2.2.0"}, how: script("/csi-resizer"), files: map[string]string{"csi-resizer": tool("csi-resizer")}},
		{names: []string{"sig-storage/csi-snapshotter:v8.6.0"}, how: script("/csi-snapshotter"), files: map[string]string{"csi-snapshotter": tool("csi-snapshotter")}},
		{names: []string{"sig-storage/hello-populator:v1.0.1"}, how: script("/hello-populator"), files: map[string]string{"hello-populator": tool("hello-populator")}},
		{names: []string{snapshotController}, how: script("/snapshot-controller"), files: map[string]string{"snapshot-controller": tool("snapshot-controller")}},
		{names: []string{"e2e-test-images/sample-device-plugin:1.8.0"}, how: script("/sampledeviceplugin"), files: map[string]string{"sampledeviceplugin": tool("sample-device-plugin")}},
		{names: []string{"e2e-test-images/sample-apiserver:1.29.2"}, how: script("/sample-apiserver"), files: map[string]string{"sample-apiserver": tool("sample-apiserver")}},
	}
}

// nameServer replaces CoreDNS, which the specs configure only with host lists.
const nameServer = `#!/bin/sh
sed -n '/hosts {/,/}/p' "$2" | grep -v '[{}]' >/tmp/hosts
exec dnsmasq --no-daemon --conf-file=/dev/null --pid-file= --no-hosts --no-resolv --addn-hosts=/tmp/hosts
`

// throughput gives the reports of Debian's iperf the columns of upstream's version.
const throughput = `#!/bin/sh
/bin/iperf "$@" | sed -E '/^[0-9.]+,/{s/,([0-9.]+)-([0-9.]+),/,\1,\2,/;s/$/,-1,-1,-1,-1,0,0,0/}'
`

// catalog builds images on demand. Together they take a gigabyte, and few specs need more than three.
type catalog struct {
	recipes  []recipe
	userland v1.Layer
}

func (o *options) catalog() (*catalog, error) {
	userland, err := layerOf((*layer).userland)
	if err != nil {
		return nil, fmt.Errorf("the programs in all images: %w", err)
	}
	return &catalog{recipes: o.recipes(), userland: userland}, nil
}

// image builds the named image.
func (c *catalog) image(name string) (v1.Image, error) {
	i := slices.IndexFunc(c.recipes, func(r recipe) bool { return slices.Contains(r.names, name) })
	if i < 0 {
		return nil, fmt.Errorf("there is no recipe for %s", name)
	}
	r := c.recipes[i]
	own, err := layerOf(func(l *layer) error {
		if err := r.write(l); err != nil {
			return err
		}
		for tag, name := range r.serves {
			served, err := c.image(name)
			if err != nil {
				return err
			}
			if err := l.registry(tag, served); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return lab.ImageWith(r.how, c.userland, own)
}

func (r *recipe) write(l *layer) error {
	for path, file := range r.files {
		if err := l.copy(path, file); err != nil {
			return err
		}
	}
	for path, text := range r.texts {
		if err := l.add(path, []byte(text)); err != nil {
			return err
		}
	}
	for path, target := range r.links {
		if err := l.link(path, target); err != nil {
			return err
		}
	}
	for path, file := range r.setuid {
		content, err := os.ReadFile(file)
		if err == nil {
			err = l.put(path, content, 0o4755)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// layerOf returns an uncompressed layer, because it never leaves this machine.
func layerOf(write func(*layer) error) (v1.Layer, error) {
	var archive bytes.Buffer
	l := &layer{tar: tar.NewWriter(&archive), dirs: map[string]bool{}}
	if err := errors.Join(write(l), l.tar.Close()); err != nil {
		return nil, err
	}
	return static.NewLayer(archive.Bytes(), types.DockerUncompressedLayer), nil
}

// layer writes a file system.
type layer struct {
	tar  *tar.Writer
	dirs map[string]bool
}

// userland adds busybox, and the few commands that specs need and busybox lacks or implements with other flags.
func (l *layer) userland() error {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return err
	}
	applets, err := exec.Command(busybox, "--list").Output()
	if err != nil {
		return err
	}
	own := map[string]bool{"busybox": true, "sh": true}
	// Busybox's shell drops variables whose names are not shell identifiers, such as keys of ConfigMaps.
	if err := l.link("bin/sh", "bash"); err != nil {
		return err
	}
	for _, name := range []string{"bash", "curl", "nc", "dig", "getent", "dnsmasq", "iperf", "wget", "nsenter", "dd"} {
		own[name] = true
		if err := l.binary(name); err != nil {
			return err
		}
	}
	if err := l.copy("bin/busybox", busybox); err != nil {
		return err
	}
	for applet := range strings.FieldsSeq(string(applets)) {
		if own[applet] {
			continue
		}
		if err := l.link("bin/"+applet, "busybox"); err != nil {
			return err
		}
	}
	for _, dir := range []string{"tmp", "uploads", "root", "var/tmp"} {
		if err := l.mkdir(dir, 0o1777); err != nil {
			return err
		}
	}
	// The users are those of upstream's agnhost.
	for path, text := range map[string]string{
		"etc/passwd":        "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\nuser-defined-in-image:x:1000:1000::/tmp:/bin/sh\n",
		"etc/group":         "root:x:0:\nnogroup:x:65534:\nuser-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n",
		"etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
		"etc/wgetrc":        "tries = 1\n",             // like busybox's wget, which cannot resolve names with these libraries
		"etc/os-release":    "NAME=\"Alpine Linux\"\n", // a spec checks for this
	} {
		if err := l.add(path, []byte(text)); err != nil {
			return err
		}
	}
	return nil
}

// library matches a path in ldd's output: a shared library, or the dynamic linker.
var library = regexp.MustCompile(`(?m)(/\S+) \(0x`)

// binary adds one of this machine's binaries with its libraries.
func (l *layer) binary(name string) error {
	path, err := exec.LookPath(name)
	if err != nil {
		return err
	}
	needs, err := exec.Command("ldd", path).Output()
	if err != nil {
		return fmt.Errorf("ldd %s: %w", path, err)
	}
	for _, match := range library.FindAllStringSubmatch(string(needs), -1) {
		if l.dirs[match[1]] {
			continue // already added for another binary
		}
		l.dirs[match[1]] = true
		if err := l.copy(match[1][1:], match[1]); err != nil {
			return err
		}
	}
	return l.copy("bin/"+name, path)
}

func (l *layer) copy(path, file string) error {
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return l.add(path, content)
}

func (l *layer) link(path, target string) error {
	if err := l.mkdir(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return l.tar.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: path, Linkname: target})
}

func (l *layer) add(path string, content []byte) error { return l.put(path, content, 0o755) }

func (l *layer) put(path string, content []byte, mode int64) error {
	if err := l.mkdir(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := l.tar.WriteHeader(&tar.Header{Name: path, Mode: mode, Size: int64(len(content))}); err != nil {
		return err
	}
	_, err := l.tar.Write(content)
	return err
}

func (l *layer) mkdir(path string, mode int64) error {
	if path == "." || l.dirs[path] {
		return nil
	}
	if err := l.mkdir(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	l.dirs[path] = true
	return l.tar.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: path + "/", Mode: mode})
}
