package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/cert"

	"shoal/cli/client/composecmd"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/wire/adminapi"
)

// calledVolumes notes the calls that reach a peer through the API.
type calledVolumes struct {
	adminapi.VolumeCalls
	adminapi.VolumeDataCalls
	mu    sync.Mutex
	calls string
}

func (v *calledVolumes) note(words ...any) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.calls += fmt.Sprintln(words...)
	return nil
}

func (v *calledVolumes) take() (calls string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	calls = strings.TrimSpace(v.calls)
	v.calls = ""
	return calls
}

func (v *calledVolumes) Scrub(_ context.Context, volume string, _ func(string)) error {
	if volume == "shop/damaged" {
		return errors.New("no replica has the lost blocks")
	}
	return v.note("scrub", volume)
}

func (v *calledVolumes) Delete(_ context.Context, volume string, _ func(string)) error {
	return v.note("delete", volume)
}

func (v *calledVolumes) Accept(_ context.Context, volume, node string, sure bool, _ func(string)) error {
	return v.note("accept", volume, node, sure)
}

func (v *calledVolumes) SetPassphrase(_ context.Context, volume string, passphrase []byte, _ func(string)) error {
	return v.note("passphrase", volume, string(passphrase))
}

func (v *calledVolumes) Migrate(_ context.Context, request adminapi.VolumeMigration, _ func(string)) error {
	return v.note("migrate", request.Claims[0].Claim, request.Claims[0].Node, "detached:", request.CallID != "")
}

func (v *calledVolumes) Explain(_ context.Context, namespace, pod string) (*adminapi.Placement, error) {
	return &adminapi.Placement{}, v.note("explain", namespace, pod)
}

// clusterCalls has each command, what the API gets, and what a node's binary gets over SSH. The standard input is "secret".
var clusterCalls = []struct{ line, call, onNode string }{
	{"volume scrub shop/db", "scrub shop/db", "volume scrub shop/db"},
	{"volume delete pvc-1 -y", "delete pvc-1", "volume delete pvc-1 -y"},
	{"volume accept shop/db --node b", "accept shop/db b false", "volume accept shop/db --node=b"},
	{"volume migrate shop/db --node b --yes", "migrate shop/db b detached: true", "volume migrate shop/db --node=b --yes"},
	{"volume passphrase shop/db --passphrase-file -", "passphrase shop/db secret", "volume passphrase --passphrase-file /dev/stdin shop/db"},
	{"-n shop explain-placement db -o json", "explain shop db", "explain-placement db --namespace=shop --output=json"},
	{"why shop/db --placement", "explain shop db", "explain-placement shop/db --output=text"},
}

// useVolumes serves the calls to the context "admin", and refuses "anna".
func useVolumes(t *testing.T) *calledVolumes {
	peer := new(calledVolumes)
	handler := adminapi.Remote(adminapi.Calls{Volumes: peer, VolumeData: peer, Placements: peer}, func(r *http.Request) bool {
		return r.Header.Get("Authorization") == "Bearer admin"
	})
	useCluster(t, handler)
	return peer
}

// saveLogin gives the kubeconfig the login of a host, with the stand-in for ssh of package setup. It returns a function that takes the
// command which the host's binary has run. That binary exits with 3.
func saveLogin(t *testing.T) (ran func() string) {
	t.Helper()
	hosts := t.TempDir()
	for name, content := range map[string]string{
		"machine": "x86_64", "hostname": "a", "ran": "", "var/lib/shoal/identity/identity.json": `{"clusterID": "one", "name": "a"}`,
		"usr/local/bin/peer": "#!/bin/sh\n[ \"$1\" != version ] || exit\nshift 2\n[ \"$1\" != status ] || exec echo '{}'\n" +
			"echo \"$*\" >>\"$DESTDIR/ran\"\ncat >/dev/null\nexit 3\n",
	} {
		file := filepath.Join(hosts, "a", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	bin, absErr := filepath.Abs("setup/testdata/bin")
	config, err := clientcmd.LoadFromFile(os.Getenv("KUBECONFIG"))
	if err == nil {
		connect.Origin{ClusterID: "one", Login: connect.Login{Target: "root@a"}}.Record(config.Clusters["c"])
		err = clientcmd.WriteToFile(*config, os.Getenv("KUBECONFIG"))
	}
	if err := errors.Join(absErr, err); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("HOSTS", hosts)
	return func() string {
		file := filepath.Join(hosts, "a", "ran")
		text, err := os.ReadFile(file)
		if err := errors.Join(err, os.Truncate(file, 0)); err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(string(text))
	}
}

func runWithSecret(t *testing.T, line string) (stdout, stderr string, err error) {
	var out, complaints strings.Builder
	err = Standalone("1.2").Run(t.Context(), strings.Fields(line), stdio.Streams{In: strings.NewReader("secret\r\n"), Out: &out, Err: &complaints})
	return out.String(), complaints.String(), err
}

func TestClusterCallsUseTheAPI(t *testing.T) {
	peer := useVolumes(t)
	for _, test := range clusterCalls {
		if _, _, err := runWithSecret(t, test.line+" --context anna"); !errors.Is(err, adminapi.ErrNotAdministrator) || peer.take() != "" {
			t.Errorf("peer %s, as another user: %v", test.line, err)
		}
	}
	ran := saveLogin(t)
	for _, test := range clusterCalls {
		_, complaints, err := runWithSecret(t, test.line)
		if call, onNode := peer.take(), ran(); err != nil || call != test.call || complaints+onNode != "" {
			t.Errorf("peer %s: %v, %q; the API got %q, and the node %q", test.line, err, complaints, call, onNode)
		}
	}
	// A call that has failed is not repeated over SSH: https://github.com/theblazehen/P4OC/pull/66
	if _, _, err := runWithSecret(t, "volume scrub shop/damaged"); !strings.Contains(fmt.Sprint(err), "lost blocks") || ran() != "" {
		t.Errorf("a scrub that fails: %v", err)
	}
	for _, flag := range []string{"--context", "--host"} {
		if _, err := runClient(t, "volume", "delete", "pvc-1", flag, ""); !strings.Contains(fmt.Sprint(err), "is empty") || peer.take() != "" {
			t.Errorf("an empty %s: %v", flag, err)
		}
	}
}

func TestClusterCallsWorkOverSSH(t *testing.T) {
	for name, situation := range map[string]struct {
		flags, notice string
	}{
		"no administrator": {flags: " --context anna", notice: "administrator's kubeconfig"},
		"a named host":     {flags: " --host root@a -i key -F config"},
	} {
		t.Run(name, func(t *testing.T) {
			peer := useVolumes(t)
			ran := saveLogin(t)
			for _, test := range clusterCalls {
				if strings.HasPrefix(test.line, "why") && strings.Contains(situation.flags, "--host") {
					continue // it has never had that flag
				}
				out, complaints, err := runWithSecret(t, test.line+situation.flags)
				exit, exited := errors.AsType[*composecmd.ExitError](err)
				if onNode := ran(); !exited || exit.Code != 3 || onNode != test.onNode || peer.take() != "" {
					t.Errorf("peer %s: %v; the node ran %q", test.line, err, onNode)
				}
				if out != "" || !strings.Contains(complaints, situation.notice) {
					t.Errorf("peer %s has printed %q, and %q as errors", test.line, out, complaints)
				}
			}
		})
	}
}

func TestClusterCallsWithoutAReachableAPI(t *testing.T) {
	useCluster(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	if _, err := runClient(t, "volume", "scrub", "shop/db"); !strings.Contains(fmt.Sprint(err), "no peer is reachable") {
		t.Errorf("without a saved login: %v", err)
	}
	ran := saveLogin(t)
	if out, _ := runClient(t, "volume", "scrub", "shop/db"); ran() != "volume scrub shop/db" || !strings.Contains(out, "Using SSH") {
		t.Errorf("with a saved login:\n%s", out)
	}
}

func TestNodeNamesTheOtherClusterOfKubeconfig(t *testing.T) {
	useCluster(t, http.NotFoundHandler())
	_, config, err := connect.Flags{}.Load(&connect.Source{})
	if err != nil {
		t.Fatal(err)
	}
	another, _, err := cert.GenerateSelfSignedCertKey("another", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		ca     []byte
		choice connect.Choice
		warns  bool
	}{
		"the same cluster": {config.CAData, connect.ByDefault, false},
		"another cluster":  {another, connect.ByDefault, true},
		"--data-dir":       {another, connect.ByFlag, false},
	} {
		warning := ""
		source := &connect.Source{DataDir: t.TempDir(), Choice: c.choice, Warn: func(text string) { warning = text }}
		identity := filepath.Join(source.DataDir, "identity")
		if err := errors.Join(os.Mkdir(identity, 0o700), os.WriteFile(filepath.Join(identity, "ca.crt"), c.ca, 0o600)); err != nil {
			t.Fatal(err)
		}
		_, err := admin(connect.Flags{}, source)
		if err != nil || strings.Contains(warning, "not on "+config.Host+" of $KUBECONFIG; --kubeconfig") != c.warns {
			t.Errorf("%s: %v, and the warning %q", name, err, warning)
		}
	}
}

func TestAllowReachesTheNode(t *testing.T) {
	useVolumes(t)
	ran := saveLogin(t)
	for line, want := range map[string]string{
		"leave --allow data-loss -y":  "leave --allow data-loss -y",
		"uninstall --allow=data-loss": "uninstall --allow=data-loss",
		"uninstall --lose-data":       "",
		"leave --allow everything":    "leave --allow everything",
	} {
		_, _, err := runWithSecret(t, line+" --host root@a")
		if got := ran(); got != want {
			t.Errorf("peer %s ran %q, want %q: %v", line, got, want, err)
		}
	}
}
