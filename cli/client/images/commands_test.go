package images

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/registry/registrytest"
)

func TestTargetNames(t *testing.T) {
	for _, c := range []struct{ given, own, namespace, want string }{
		{own: "app", want: "default/app:latest"},
		{own: "example.com:5000/my/app:1", namespace: "shop", want: "shop/app:1"},
		{own: "app:1@sha256:" + strings.Repeat("0", 64), want: "default/app:1"},
		{own: "shoal.internal/bank/team/app:1", want: "bank/team/app:1"},
		{own: "shoal.internal/bank/app:1", namespace: "shop", want: "shop/app:1"},
		{given: "team/web:2", own: "app:1", want: "default/team/web:2"},
		{given: "shoal.internal/bank/web", want: "bank/web:latest"},
		{given: "shoal.internal/bank/web", namespace: "shop", want: "is not in the namespace shop"},
		{given: "web@sha256:" + strings.Repeat("0", 64), want: "has a digest"},
		{given: "Web", want: "must be lowercase"},
		{want: "has no name"},
	} {
		target, err := targetOf(c.given, c.own, c.namespace, "default")
		if got := target.Namespace + "/" + target.App + ":" + target.Tag; got != c.want && !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: got %s, %v", c, got, err)
		}
	}
}

// kubeconfigFor serves a peer over TLS, because a kubeconfig's token is not sent over plain HTTP.
func kubeconfigFor(t *testing.T, peer *registrytest.Peer) (flags connect.Flags, host string) {
	server := httptest.NewUnstartedServer(peer.Handler)
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	ca := base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	flags.Kubeconfig = filepath.Join(t.TempDir(), "kubeconfig")
	must(0, os.WriteFile(flags.Kubeconfig, fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: c,
  clusters: [{name: c, cluster: {server: %q, certificate-authority-data: %s}}], users: [{name: c, user: {token: %s}}],
  contexts: [{name: c, context: {cluster: c, user: c, namespace: shop}}]}`, server.URL, ca, registrytest.Admin), 0o600))
	return flags, server.Listener.Addr().String()
}

func TestPushCommand(t *testing.T) {
	flags, _ := kubeconfigFor(t, registrytest.Start(t, 1).Peers[0])
	dir, archive := t.TempDir(), tarOf(dockerSave("amd64", layerWith("command")))
	t.Chdir(dir)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	must(0, os.WriteFile("saved.tar", archive, 0o600))
	must(0, os.Mkdir("app", 0o700)) // a directory with the image's name is not the image
	for engine, script := range map[string]string{
		"docker": "echo Cannot connect to the daemon >&2; exit 1", "podman": `[ "$*" = "save app:latest" ] && cat saved.tar`, "nerdctl": "exit 1",
	} {
		must(0, os.WriteFile(engine, []byte("#!/bin/sh\n"+script), 0o700))
	}
	for _, c := range []struct {
		command PushCommand
		want    string
	}{
		{PushCommand{Image: "app"}, "shoal.internal/shop/app:latest@sha256:"},
		{PushCommand{Image: "saved.tar", Namespace: "bank"}, "shoal.internal/bank/app:1@sha256:"},
		{PushCommand{Image: "-", Name: "web:2"}, "shoal.internal/shop/web:2@sha256:"},
		{PushCommand{Image: "other:1"}, "docker save other:1: exit status 1: Cannot connect to the daemon"},
		{PushCommand{Image: "missing.tar"}, "open missing.tar"},
	} {
		var out, progress bytes.Buffer
		c.command.Flags = flags
		err := c.command.Run(t.Context(), &connect.Source{}, stdio.Streams{In: bytes.NewReader(archive), Out: &out, Err: &progress})
		if got := cmp.Or(out.String(), fmt.Sprint(err)); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.command.Image, got, c.want)
		}
	}
}

func TestLoginCommand(t *testing.T) {
	cluster := registrytest.Start(t, 1)
	flags, host := kubeconfigFor(t, cluster.Peers[0])
	home := t.TempDir()
	dir := filepath.Join(home, ".docker")
	t.Setenv("HOME", home)
	t.Setenv("DOCKER_CONFIG", dir)
	must(0, os.Mkdir(dir, 0o700))
	must(0, os.WriteFile(filepath.Join(dir, "config.json"), []byte(`{"auths":{"example.com":{"auth":"YTpi"}},"detachKeys":"ctrl-x"}`), 0o600))
	login := func(command LoginCommand) string {
		var out bytes.Buffer
		command.Flags = flags
		must(0, command.Run(t.Context(), &connect.Source{}, stdio.Streams{Out: &out, Err: &out}))
		return out.String()
	}
	password := func(host string) string {
		return must(must(authn.DefaultKeychain.Resolve(must(name.NewRegistry(host)))).Authorization()).Password
	}
	if got := login(LoginCommand{Print: true}); got != registrytest.Admin+"\n" || password(host) != "" {
		t.Errorf("--print printed %q and stored %q", got, password(host))
	}
	if got := login(LoginCommand{}); !strings.Contains(got, "Push to "+host+"/shop/APP:TAG") || strings.Contains(got, "warning") {
		t.Errorf("got %s", got)
	}
	if ca := must(os.ReadFile(filepath.Join(dir, "certs.d", host, "ca.crt"))); password(host) != registrytest.Admin || len(ca) == 0 {
		t.Error("the password or the CA is missing")
	}
	cluster.Catalog.Change(func(s *registrytest.State) { s.PublicHost = "ui.example.com" })
	if got := login(LoginCommand{}); password("ui.example.com") != registrytest.Admin || strings.Contains(got, "CA") {
		t.Errorf("with ui-host: %s", got)
	}
	if password("example.com") != "b" || !bytes.Contains(must(os.ReadFile(filepath.Join(dir, "config.json"))), []byte("ctrl-x")) {
		t.Error("the login changed other settings")
	}
}
