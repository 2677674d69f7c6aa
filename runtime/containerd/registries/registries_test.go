package registries

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	stdlog "log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/log"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// served is a registry on the loopback interface that holds test/image:1.
type served struct {
	*httptest.Server
	host string
}

// serve starts a registry; admit may refuse requests.
func serve(t *testing.T, secure bool, admit func(*http.Request) bool) *served {
	t.Helper()
	inner := registry.New(registry.Logger(stdlog.New(io.Discard, "", 0)))
	open := true
	s := &served{}
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !open && admit != nil && !admit(r) {
			http.Error(w, "refused", http.StatusForbidden)
			return
		}
		inner.ServeHTTP(w, r)
	}))
	s.Config.ErrorLog = stdlog.New(io.Discard, "", 0)
	s.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	if secure {
		s.StartTLS()
	} else {
		s.Start()
	}
	t.Cleanup(s.Close)
	s.host = s.Listener.Addr().String()
	tag, err := name.NewTag(s.host+"/test/image:1", name.Insecure)
	if err != nil {
		t.Fatal(err)
	}
	image, err := random.Image(100, 1)
	if err != nil {
		t.Fatal(err)
	}
	if err := remote.Write(tag, image, remote.WithTransport(s.Client().Transport)); err != nil {
		t.Fatal(err)
	}
	open = false
	return s
}

// dir writes files, named by their paths, into a directory of its own.
func dir(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// resolve asks for test/image:1 of a registry, as a pull does first. Only servers on the loopback interface are asked, whatever the files say.
func resolve(t *testing.T, dirs Dirs, registry string) error {
	t.Helper()
	scratch := t.TempDir()
	if err := log.SetLevel("error"); err != nil {
		t.Fatal(err)
	}
	resolver := docker.NewResolver(docker.ResolverOptions{Hosts: func(host string) ([]docker.RegistryHost, error) {
		hosts, err := dirs.Hosts(t.Context(), host, scratch)
		return slices.DeleteFunc(hosts, func(h docker.RegistryHost) bool {
			address, err := netip.ParseAddrPort(h.Host)
			return err != nil || !address.Addr().IsLoopback()
		}), err
	}})
	_, _, err := resolver.Resolve(t.Context(), registry+"/test/image:1")
	if left, _ := os.ReadDir(scratch); len(left) > 0 {
		t.Errorf("left in the scratch directory: %v", left)
	}
	return err
}

func pemOf(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// identity makes a client's certificate and its key.
func identity(t *testing.T) (certificate, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "node"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return pemOf("CERTIFICATE", der), pemOf("PRIVATE KEY", encoded)
}

// saved is a text as an editor of Windows saves it.
func saved(text string) string {
	out := []byte{0xFF, 0xFE}
	for _, unit := range utf16.Encode([]rune(strings.ReplaceAll(text, "\n", "\r\n"))) {
		out = append(out, byte(unit), byte(unit>>8))
	}
	return string(out)
}

func TestRegistriesAreReachedAsTheFilesSay(t *testing.T) {
	certificate, key := identity(t)
	known := func(r *http.Request) bool { return len(r.TLS.PeerCertificates) > 0 }
	named := func(r *http.Request) bool { return r.Header.Get("X-Node") == "a" }
	private, client, header, plain := serve(t, true, nil), serve(t, true, known), serve(t, true, named), serve(t, false, nil)
	authority := pemOf("CERTIFICATE", private.Certificate().Raw)
	for _, test := range []struct {
		name, registry string
		files          map[string]string
	}{
		{"localhost without TLS, no file", plain.host, nil},
		{"without TLS", "registry.test:5000", map[string]string{"registry.test_5000_/hosts.toml": "server = 'http://" + plain.host + "'"}},
		{"a mirror of all registries", "registry.test", map[string]string{"_default/hosts.toml": "[host.'http://" + plain.host + "']"}},
		{"a private CA", "registry.test", map[string]string{
			"registry.test/hosts.toml": "# ours\n[host.'https://" + private.host + "']\nca = [ 'ca.crt',\n # and\n \"../more.crt\" ]\n",
			"registry.test/ca.crt":     authority, "more.crt": certificate,
		}},
		{"files as Windows saves them", "registry.test", map[string]string{
			"registry.test/hosts.toml": saved("server = 'https://" + private.host + "'\nca = 'ca.crt'\n"), "registry.test/ca.crt": saved(authority),
		}},
		{"a client's certificate", "registry.test", map[string]string{
			"registry.test/hosts.toml": "server = 'https://" + client.host + "'\nskip_verify = true\nclient = [['me.cert', 'me.key']]", "registry.test/me.cert": certificate, "registry.test/me.key": key,
		}},
		{"both in one file", "registry.test", map[string]string{
			"registry.test/hosts.toml": "server = 'https://" + client.host + "'\nskip_verify = true\nclient = 'me.pem'", "registry.test/me.pem": certificate + key,
		}},
		{"Docker's names", client.host, map[string]string{client.host + "/me.cert": "\xEF\xBB\xBF" + certificate, client.host + "/me.key": key}},
		{"a header", "registry.test", map[string]string{
			"registry.test/hosts.toml": "[host.'https://" + header.host + "']\nskip_verify = true\n[host.'https://" + header.host + "'.header]\nX-Node = ['a']",
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			if err := resolve(t, Dirs{filepath.Join(t.TempDir(), "none"), dir(t, test.files)}, test.registry); err != nil {
				t.Error(err)
			}
		})
	}
	if err := resolve(t, Dirs{dir(t, map[string]string{"registry.test/hosts.toml": "server = 'https://" + private.host + "'"})}, "registry.test"); err == nil {
		t.Error("a CA that nobody named is believed")
	}
}

// TestDockersAuthorities: a name that is not the host's own, so that the certificate counts, is looked for at the test's own server.
func TestDockersAuthorities(t *testing.T) {
	private := serve(t, true, nil)
	authority := pemOf("CERTIFICATE", private.Certificate().Raw)
	hosts, err := Dirs{dir(t, map[string]string{"example.com/ca.crt": authority})}.Hosts(t.Context(), "example.com", t.TempDir())
	if err != nil || len(hosts) != 1 {
		t.Fatalf("%v, %v", hosts, err)
	}
	hosts[0].Client.Transport.(*http.Transport).DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", private.host)
	}
	response, err := hosts[0].Client.Get("https://example.com/v2/")
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
}

// TestFoldersOfAddresses: names with brackets are no patterns.
func TestFoldersOfAddresses(t *testing.T) {
	certificate, _ := identity(t)
	const registry = "[2001:db8::1]:5000"
	for _, name := range []string{registry, "[2001:db8::1]_5000_"} {
		hosts, err := Dirs{dir(t, map[string]string{name + "/ca.crt": certificate})}.Hosts(t.Context(), registry, t.TempDir())
		if err != nil || len(hosts) != 1 || hosts[0].Client.Transport.(*http.Transport).TLSClientConfig.RootCAs == nil {
			t.Errorf("%s: %v, %v", name, hosts, err)
		}
	}
}

func TestBrokenFilesAreNamed(t *testing.T) {
	certificate, _ := identity(t)
	for text, want := range map[string]string{
		"server = ":                            "hosts.toml, line 1",
		"\nserver = 'https://a'\nserver = 'b'": "hosts.toml, line 3",
		"\r\n[host.'https://a']\r\ncapabilities = ['pull', 'fly']": `hosts.toml, line 3: "fly" is not a capability`,
		"[host.'https://a']\nca = 'none.crt'":                      "line 2: open ",
		"ca = 'hosts.toml'":                                        "line 1: ",
		"ca = [\n'ca.crt',\n'hosts.toml']":                         "line 3: ",
		"ca = 3":                                                   "line 1: expected a string or a list of strings",
		"client = [['ca.crt']]":                                    "line 1: a pair has a certificate and its key",
		"client = 'ca.crt'":                                        "line 1: client certificate",
		"dial_timeout = 'soon'":                                    "line 1: time: invalid duration",
		"skip_verify = 'yes'":                                      "line 1: toml: ",
		"header = {X = 3}":                                         "line 1: expected a string or a list of strings",
		"server = 'ftp://a'":                                       "line 1: ",
		"[host.'http:/a']":                                         "line 1: ",
		"[host]\n'https://a' = {}":                                 "needs a table of its own",
		"\x00":                                                     "is not UTF-8 text",
	} {
		root := dir(t, map[string]string{"broken.test/hosts.toml": text, "broken.test/ca.crt": certificate})
		err := resolve(t, Dirs{root}, "broken.test")
		if err == nil || !strings.Contains(err.Error(), "configuration of registry broken.test: ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestAnEditHoldsAtOnceAndForItsRegistryAlone(t *testing.T) {
	plain := serve(t, false, nil)
	root := dir(t, map[string]string{"registry.test/hosts.toml": "server"})
	if err := resolve(t, Dirs{root}, "registry.test"); err == nil {
		t.Error("a broken file is ignored")
	}
	if err := resolve(t, Dirs{root}, plain.host); err != nil {
		t.Errorf("another registry: %v", err)
	}
	if err := os.WriteFile(filepath.Join(root, "registry.test/hosts.toml"), []byte("server = 'http://"+plain.host+"'"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := resolve(t, Dirs{root}, "registry.test"); err != nil {
		t.Errorf("after the edit: %v", err)
	}
}
