package client

import (
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/wire/adminapi"
)

// runClient runs the client binary's command line, and returns what it printed.
func runClient(t *testing.T, line ...string) (string, error) {
	t.Helper()
	var out bytes.Buffer
	err := Standalone("1.2").Run(t.Context(), line, stdio.Streams{In: strings.NewReader(""), Out: &out, Err: &out})
	return out.String(), err
}

// useCluster makes a server the current context. The token of the context "admin" is "admin", and that of "anna" is "anna".
func useCluster(t *testing.T, handler http.Handler) {
	t.Helper()
	server := httptest.NewTLSServer(handler)
	t.Cleanup(server.Close)
	config := clientcmdapi.NewConfig()
	config.Clusters["c"] = &clientcmdapi.Cluster{
		Server: server.URL, CertificateAuthorityData: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
	}
	connect.Origin{Login: connect.Login{Target: "anna@a", Sudo: true, Binary: "/usr/bin/peer"}}.Record(config.Clusters["c"])
	for _, user := range []string{"anna", "admin"} {
		config.AuthInfos[user] = &clientcmdapi.AuthInfo{Token: user}
		config.Contexts[user], config.CurrentContext = &clientcmdapi.Context{Cluster: "c", AuthInfo: user}, user
	}
	path := filepath.Join(t.TempDir(), "config")
	if err := clientcmd.WriteToFile(*config, path); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", path)
}

// fakePeer has a status and one setting.
type fakePeer struct{ voters string }

func (*fakePeer) Diagnose(context.Context) (*adminapi.Status, error) {
	return &adminapi.Status{Name: "alpha", Ready: true, Problems: []string{"a disk is full"}}, nil
}

func (p *fakePeer) List(context.Context) ([]adminapi.Setting, error) {
	return []adminapi.Setting{{Name: "voters", Value: p.voters}}, nil
}

func (p *fakePeer) Set(_ context.Context, _, value string, progress func(string)) error {
	if value == "4" {
		return errors.New("voters must be 3 or 5")
	}
	p.voters = value
	progress("changed")
	return nil
}

func (p *fakePeer) Leave(context.Context, func(string)) error { return errors.New("the peer has left") }

func TestStatusAndSetUseTheAPI(t *testing.T) {
	peer := &fakePeer{voters: "3"}
	useCluster(t, adminapi.Remote(adminapi.Calls{Diagnosis: peer, Settings: peer, Departure: peer}, func(r *http.Request) bool {
		return r.Header.Get("Authorization") == "Bearer admin"
	}))
	for _, test := range []struct{ line, out, err string }{
		{"status", "alpha () of cluster : ready", "a disk is full"},
		{"status -o json", `"name": "alpha"`, ""},
		{"set voters 5", "changed", ""},
		{"set voters 4", "", "voters must be 3 or 5"},
		{"set voters 3 --context anna", "", "system:masters"},
		{"set voters", "voters    5", ""},
	} {
		out, err := runClient(t, strings.Fields(test.line)...)
		if !strings.Contains(out, test.out) || (err == nil) != (test.err == "") || !strings.Contains(fmt.Sprint(err), test.err) {
			t.Errorf("peer %s: %v\n%s", test.line, err, out)
		}
	}
	remote, err := admin(connect.Flags{}, &connect.Source{})
	if err == nil {
		err = remote.Leave(t.Context(), func(string) {})
	}
	if !errors.Is(err, adminapi.ErrNotRemote) {
		t.Errorf("a call that only the socket serves: %v", err)
	}
}

// TestStatusOfANodeUsesItsSocket: $KUBECONFIG does not redirect these commands on a node.
func TestStatusOfANodeUsesItsSocket(t *testing.T) {
	useCluster(t, http.NotFoundHandler())
	absent := filepath.Join(t.TempDir(), "absent")
	for name, test := range map[string]struct {
		flags  connect.Flags
		source connect.Source
		want   error
	}{
		"a node":                {source: connect.Source{DataDir: t.TempDir()}, want: adminapi.ErrNotRunning},
		"a named directory":     {source: connect.Source{DataDir: absent, Choice: connect.ByEnvironment}, want: adminapi.ErrNotRunning},
		"a node with --context": {connect.Flags{Context: "admin"}, connect.Source{DataDir: t.TempDir()}, adminapi.ErrNotRemote},
		"no node":               {source: connect.Source{DataDir: absent}, want: adminapi.ErrNotRemote},
	} {
		peer, err := admin(test.flags, &test.source)
		if err == nil {
			_, err = peer.Diagnose(t.Context())
		}
		if !errors.Is(err, test.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestHostCommandsThatTheClientDoesNotRun(t *testing.T) {
	useCluster(t, http.NotFoundHandler())
	for want, line := range map[string][]string{
		"ssh -t anna@a sudo /usr/bin/peer sim --live drain a": {"sim", "--live", "drain", "a"},
		"sim run " + connect.Quote("'my scenario'"):           {"sim", "run", "my scenario"},
		"peer backup check":                      {"restore", "--check", "/mnt/backups"},
		"peer setup":                             {"join", "10.0.0.1"},
		"acts on one node: name it with --host":  {"leave", "--yes"},
		"--copy-data all|none":                   {"up", "--copy-data"},
		"--host needs a value":                   {"uninstall", "--host"},
		"--context needs a value":                {"revoke", "a", "--yes", "--context", ""},
		`the kubeconfig has no context "absent"`: {"--context", "absent", "token", "list"},
		"name a full peer with --host":           {"rotate"},
	} {
		if _, err := runClient(t, line...); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("peer %s: %v", line, err)
		}
	}
}

func TestClientHelpAndVersion(t *testing.T) {
	for line, want := range map[string]string{
		"--help": "setup", "help setup": "peer setup root@a", "--version": "shoal-client 1.2 (version ", "get --help": "--at=",
		"__complete st": "status",
	} {
		if out, err := runClient(t, strings.Fields(line)...); err != nil || !strings.Contains(out, want) {
			t.Errorf("peer %s: %v\n%s", line, err, out)
		}
	}
}
