package client

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"shoal/internal/rules/preview"
)

func inShop(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"compose.yaml": "{name: shop, services: {web: {image: web, volumes: [./data:/data]}}}", "compose.staging.yaml": "{}",
		"pod.yaml": "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// previewCommands are those with --stage, apart from peer env, and from peer logs, which is one of kubectl's verbs.
var previewCommands = []string{
	"up --yes", "down --yes", "ps", "restart", "stop", "start", "compose exec --index=1 web true", "compose up", "compose down -v", "compose run web",
	"why web", "undo --yes", "releases", "volume export ./data", "backup restore-volume ./data",
}

// withFlags puts flags behind the first word of a command, or the second if that is a subcommand without the flags of its parent.
func withFlags(command string, flags ...string) []string {
	words := strings.Fields(command)
	at := 1
	if words[0] == "volume" || words[0] == "backup" {
		at = 2
	}
	return append(append(words[:at:at], flags...), words[at:]...)
}

func TestPreviewBadInput(t *testing.T) {
	inShop(t)
	useCluster(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("the cluster got %s %s", r.Method, r.URL)
		w.WriteHeader(http.StatusForbidden) // which no command retries
	}))
	refused := func(want string, words ...string) {
		t.Helper()
		if out, err := runClient(t, words...); err == nil || !strings.Contains(out+err.Error(), want) {
			t.Errorf("%q: want %q in %v\n%s", words, want, err, out)
		}
	}
	for _, command := range previewCommands {
		refused("the name of the preview is empty", withFlags(command, "--preview", "")...)
		refused("the name of the preview is empty", withFlags(command, "--preview= ")...)
		refused("leave one out", withFlags(command, "--preview", "a", "--stage", "staging")...)
		refused("leave one out", withFlags(command, "--stage", "staging", "--preview", "a")...)
		if !strings.HasPrefix(command, "backup") {
			refused("leave out -n", withFlags(command, "--preview", "a", "-n", "shop")...)
		}
	}
	for typed, want := range map[string]string{
		"up --preview --yes":             "--preview",
		"up --ttl 3d":                    "applies only to a preview",
		"up --preview a --ttl 59s":       "1m to 30d",
		"up --preview a --ttl 31d":       "1m to 30d",
		"up --preview a --ttl soon":      "no duration",
		"up --preview a --ttl=":          "--ttl",
		"up --preview a --copy-data=all": "starts empty",
		"up --preview a -f pod.yaml":     "only to Compose files",
		"down --preview a -f pod.yaml":   "only to Compose files",
		"down --preview a --context=":    "is empty",
		"up --stage preview/a":           "no name of a stage",
	} {
		refused(want, strings.Fields(typed)...)
	}
}

func TestPreviewCommandsStayOutOfProduction(t *testing.T) {
	inShop(t)
	var mu sync.Mutex
	var paths []string
	useCluster(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/version" { // the check of the level
			return
		}
		mu.Lock()
		defer mu.Unlock()
		paths = append(paths, r.URL.Path)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "Forbidden", "code": 403, "message": "forbidden"}`)
	}))
	const previews = "/apis/release.shoal.io/v1/namespaces/shop/previews"
	isOther := func(path string) bool {
		return path != previews && path != previews+"/"+preview.Namespace("shop", "pr-1")
	}
	for _, command := range previewCommands {
		out, err := runClient(t, withFlags(command, "--preview", "pr-1")...)
		mu.Lock()
		if slices.ContainsFunc(paths, isOther) || !strings.Contains(fmt.Sprint(err), "--role preview") {
			t.Errorf("%s requests %q, and returns %v\n%s", command, paths, err, out)
		}
		paths = nil
		mu.Unlock()
	}
}
