package images

import (
	"context"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// machine gives the test a home of its own, and returns a function that writes a file there.
func machine(t *testing.T) func(file, text string) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_RUNTIME_DIR", home)
	for _, variable := range []string{"DOCKER_CONFIG", "XDG_CONFIG_HOME", "REGISTRY_AUTH_FILE"} {
		t.Setenv(variable, "")
	}
	return func(file, text string) {
		file = filepath.Join(home, file)
		if os.MkdirAll(filepath.Dir(file), 0o755) != nil || os.WriteFile(file, []byte(text), 0o644) != nil {
			t.Fatalf("cannot write %s", file)
		}
	}
}

func loginFor(key string) string {
	return fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, key, base64.StdEncoding.EncodeToString([]byte("me:secret")))
}

// publisher returns a registry that has app:1.
func publisher(t *testing.T) http.Handler {
	handler := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(handler)
	defer server.Close()
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: "amd64"})
	if err == nil {
		var tag name.Tag
		if tag, err = name.NewTag(server.Listener.Addr().String() + "/app:1"); err == nil {
			err = remote.Write(tag, image)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return handler
}

func serve(t *testing.T, start func(http.Handler) *httptest.Server, handler http.HandlerFunc) (*httptest.Server, string) {
	server := start(handler)
	t.Cleanup(server.Close)
	return server, server.Listener.Addr().String()
}

func wantInspect(t *testing.T, c *Client, host, problem string) Info {
	t.Helper()
	info, err := c.Inspect(t.Context(), host+"/app:1")
	if (err == nil) != (problem == "") || !strings.Contains(fmt.Sprint(err), problem) {
		t.Errorf("the error is %v, want %q", err, problem)
	}
	return info
}

func TestInspectTrustsCertsD(t *testing.T) {
	server, host := serve(t, httptest.NewTLSServer, publisher(t).ServeHTTP)
	for _, dir := range []string{".docker", ".config/containers"} {
		write := machine(t)
		wantInspect(t, &Client{}, host, "unknown authority")
		write(dir+"/certs.d/"+host+"/ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
		wantInspect(t, &Client{}, host, "")
	}
}

func TestInspectInsecureRegistries(t *testing.T) {
	const host = "registry.test:5000"
	_, address := serve(t, httptest.NewServer, publisher(t).ServeHTTP)
	shared := remote.DefaultTransport
	t.Cleanup(func() { remote.DefaultTransport = shared })
	remote.DefaultTransport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", address)
	}}
	for file, text := range map[string]string{
		".docker/daemon.json":                `{"insecure-registries": ["` + host + `"]}`,
		".config/containers/registries.conf": "[[registry]]\nlocation = \"" + host + "\"\ninsecure = true\n",
	} {
		write := machine(t)
		wantInspect(t, &Client{}, host, "HTTP response to HTTPS client")
		wantInspect(t, &Client{Insecure: []string{host}}, host, "")
		write(file, text)
		wantInspect(t, &Client{}, host, "")
	}
}

func TestInspectWithATokenServiceOnAnotherPort(t *testing.T) {
	machine(t)
	images := publisher(t)
	_, tokens := serve(t, httptest.NewServer, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"token": %q}`, r.URL.Path+" "+r.URL.Query().Get("service"))
	})
	_, host := serve(t, httptest.NewServer, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer /jwt/auth own" {
			images.ServeHTTP(w, r)
			return
		}
		w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+tokens+`/jwt/auth",service="own"`)
		w.WriteHeader(http.StatusUnauthorized)
	})
	wantInspect(t, &Client{}, host, "")
}

func TestInspectUsesTheLoginAgainstRateLimits(t *testing.T) {
	write, images := machine(t), publisher(t)
	_, host := serve(t, httptest.NewServer, func(w http.ResponseWriter, r *http.Request) {
		switch _, password, _ := r.BasicAuth(); {
		case r.URL.Path == "/v2/":
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		case password == "" && r.Method == http.MethodGet:
			w.WriteHeader(http.StatusTooManyRequests)
		default:
			images.ServeHTTP(w, r)
		}
	})
	wantInspect(t, &Client{}, host, "rate limit for anonymous requests")
	write(".docker/config.json", loginFor(host))
	if info := wantInspect(t, &Client{}, host, ""); info.Private || info.Login == nil {
		t.Errorf("a public image is %+v", info)
	}
}

func TestFindLoginSearchesAllFiles(t *testing.T) {
	write := machine(t)
	write(".docker/config.json", loginFor("cluster.example"))
	for key, image := range map[string]string{"quay.example": "quay.example/a/b", "docker.io": "nginx", "quay.example/team": "quay.example/team/b"} {
		write("containers/auth.json", loginFor(key))
		if login, err := FindLogin(image); login == nil || login.Password != "secret" {
			t.Errorf("the login under %s: %v, %v", key, login, err)
		}
	}
	write(".docker/config.json", `{"credsStore": "absent"}`)
	_, host := serve(t, httptest.NewServer, func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}`, http.StatusForbidden)
	})
	wantInspect(t, &Client{}, host, "docker-credential-absent")
}
