package setup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup/hostcheck"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/protocol"
)

// site is a set of hosts that are directories. The command's scripts and install.sh run in a real shell; testdata stands in for ssh, sudo,
// systemd and the peer. The e2e test TestFromLaptopToApp uses the real ones.
type site struct {
	in                    io.Reader // empty if nil
	t                     *testing.T
	dir, dist, kubeconfig string
	api                   *httptest.Server
	hosts                 int
}

func newSite(t *testing.T, hosts ...string) *site {
	t.Helper()
	s := &site{t: t, dir: t.TempDir(), dist: t.TempDir(), kubeconfig: filepath.Join(t.TempDir(), ".kube", "config")}
	bin, err := filepath.Abs("testdata/bin")
	s.must(err)
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("HOSTS", s.dir)
	t.Setenv("RELEASE", protocol.Current.String())
	t.Setenv("KUBECONFIG", s.kubeconfig)
	s.serveAPI()
	s.pack("amd64")
	for _, name := range hosts {
		s.add(name)
	}
	return s
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// serveAPI listens on 127.0.0.1, which is every host's SSH address. The hosts advertise other loopback addresses, where nothing listens.
func (s *site) serveAPI() {
	public, key, err := ed25519.GenerateKey(nil)
	s.must(err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{connect.ServerName}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(nil, template, template, public, key)
	s.must(err)
	s.api = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%q", r.Header.Get("Authorization"))
	}))
	s.api.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
	s.api.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.api.StartTLS()
	s.t.Cleanup(s.api.Close)
	s.write("ca", base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
}

// pack adds an archive with the real install.sh.
func (s *site) pack(arch string) {
	const script = `root=$PWD/../../.. name=shoal-0.3.0+1.abc-linux-$2
mkdir -p "$1/$name/bin" "$1/$name/share"; cp testdata/peer "$1/$name/bin/"; cd "$1/$name"
cp "$root"/examples/peer.service "$root"/examples/peer.yaml "$root"/examples/networkd.conf "$root"/LICENSE "$root"/hack/release/package/install.sh .
head -c 300000 /dev/urandom >share/bulk
sums=$(find . -type f | xargs sha256sum); echo "$sums" >SHA256SUMS
cd ..; tar -czf $name.tar.gz $name; rm -r $name; sha256sum -- *.tar.gz >SHA256SUMS`
	if out, err := exec.Command("sh", "-ec", script, "pack", s.dist, arch).CombinedOutput(); err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
}

func (s *site) add(name string) {
	s.hosts++
	for _, dir := range []string{"usr/local", "run/systemd/system"} {
		s.must(os.MkdirAll(filepath.Join(s.dir, name, dir), 0o755))
	}
	s.write(name+"/hostname", name)
	s.write(name+"/machine", "x86_64")
	s.write(name+"/address", fmt.Sprintf("127.0.0.%d:%d", 1+s.hosts, s.api.Listener.Addr().(*net.TCPAddr).Port))
	s.report(name, func(*hostcheck.Report) {})
}

// report sets what `peer check-host` says on a host.
func (s *site) report(name string, change func(*hostcheck.Report)) {
	address := s.read(name + "/address")
	report := hostcheck.Report{Version: "1", Address: address, Ports: []hostcheck.Port{hostcheck.Port("tcp/" + address)}}
	change(&report)
	text, err := json.Marshal(report)
	s.must(err)
	s.write(name+"/report.json", string(text))
}

func (s *site) write(name, content string) {
	s.t.Helper()
	s.must(os.MkdirAll(filepath.Dir(filepath.Join(s.dir, name)), 0o755))
	s.must(os.WriteFile(filepath.Join(s.dir, name), []byte(content), 0o755))
}

// read returns "" for a missing file.
func (s *site) read(name string) string {
	content, _ := os.ReadFile(filepath.Join(s.dir, name))
	return strings.TrimSpace(string(content))
}

// files lists what is installed and configured on all hosts, with sizes and times.
func (s *site) files() string {
	out, err := exec.Command("find", s.dir, "-mindepth", "3", "(", "-type", "f", "-printf", "%P %s %T@\n", "-o", "-printf", "%P\n", ")").Output()
	s.must(err)
	return strings.Join(slices.Sorted(strings.Lines(string(out))), "")
}

// try runs a command line of `peer node`, `restore-cluster` or `upgrade`, in which $from names the archives. Any other line is one of `peer setup`.
func (s *site) try(line string) (string, error) {
	s.t.Helper()
	var root struct {
		Setup          Command        `cmd:""`
		Node           NodeCommands   `cmd:""`
		RestoreCluster RestoreCommand `cmd:""`
		Upgrade        UpgradeCommand `cmd:""`
	}
	if first, _, _ := strings.Cut(line, " "); !slices.Contains([]string{"node", "restore-cluster", "upgrade"}, first) {
		line = "setup $from " + line
	}
	parser, err := kong.New(&root)
	s.must(err)
	parsed, err := parser.Parse(strings.Fields(strings.ReplaceAll(line, "$from", "--from "+s.dist)))
	s.must(err)
	var out strings.Builder
	parsed.BindTo(s.t.Context(), (*context.Context)(nil))
	err = parsed.Run(stdio.Streams{In: cmp.Or[io.Reader](s.in, strings.NewReader("")), Out: &out, Err: &out})
	return out.String(), err
}

func (s *site) setup(line string) string {
	s.t.Helper()
	out, err := s.try(line)
	if err != nil {
		s.t.Fatalf("peer setup %s: %v\n%s", line, err, out)
	}
	return out
}

// refuses checks that the command fails with all the wanted texts and changes no host.
func (s *site) refuses(line string, wanted ...string) {
	s.t.Helper()
	before := s.files()
	out, err := s.try(line)
	if err == nil {
		s.t.Fatalf("peer setup %s succeeded:\n%s", line, out)
	}
	s.wants(err.Error(), append(wanted, "No host was changed")...)
	if after := s.files(); after != before {
		s.t.Errorf("peer setup %s changed a host. Before:\n%s\nAfter:\n%s", line, before, after)
	}
}

func (s *site) wants(text string, wanted ...string) {
	s.t.Helper()
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			s.t.Errorf("no %q in:\n%s", want, text)
		}
	}
}

// formed checks that the hosts run in the first one's cluster, and that nothing temporary is left on them.
func (s *site) formed(hosts ...string) {
	s.t.Helper()
	for _, name := range hosts {
		if cluster := s.read(name + "/cluster"); cluster != "of-"+hosts[0] {
			s.t.Errorf("%s is in the cluster %q", name, cluster)
		}
		if _, err := os.Stat(filepath.Join(s.dir, name, "enabled")); err != nil {
			s.t.Errorf("%s would not start at boot", name)
		}
		if config := s.read(name + "/etc/shoal/peer.yaml"); strings.Contains(config, temporary) {
			s.t.Errorf("the configuration of %s:\n%s", name, config)
		}
	}
	if files := s.files(); regexp.MustCompile(`setup-token|\.shoal-setup|partial`).MatchString(files) || s.read("token-abcdef") != "" {
		s.t.Errorf("a token or a temporary file is left:\n%s", files)
	}
}

func (s *site) config() *clientcmdapi.Config {
	s.t.Helper()
	config, err := clientcmd.LoadFromFile(s.kubeconfig)
	s.must(err)
	return config
}

// credentials sends a request as any command would, and returns the credentials that arrive.
func (s *site) credentials(context string) (sent string) {
	s.t.Helper()
	cluster, err := connect.Flags{Context: context}.Connect(&connect.Source{})
	s.must(err)
	s.must(cluster.Ask(s.t.Context(), http.MethodGet, "/", &sent))
	return sent
}
