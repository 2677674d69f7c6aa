package client

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestEmptyFlags(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("KUBECONFIG", "missing")
	const warning, refusal, noStage = "so its default applies", "leave it out to use its default", "the stage is empty"
	for typed, want := range map[string]string{
		"up -n ''": warning, "up -p ''": warning, "down --context ''": warning, "ps --kubeconfig=": warning, "undo -n ''": warning,
		"down -v --dry-run -n ''": warning, "down -v -n ''": refusal, "down --all-volumes -p ''": refusal, "compose -p '' down -v": refusal,
		"compose --context '' rm -v": refusal, "env set A=1 -n ''": refusal, "env import --context ''": refusal, "env unset A -p ''": refusal,
		"volume import a/b x --replace --context ''": refusal, "backup restore-volume a/b --kubeconfig ''": refusal,
		"up --stage ''": noStage, "down --stage=": noStage, "compose --stage '' ps": noStage, "--stage '' restart": noStage,
		"why web --stage ''": noStage, "undo --stage ''": noStage, "releases --stage ''": noStage, "env --stage ''": noStage,
		"env import --stage ''": noStage, "volume export ./data --stage ''": noStage, "up --stage --yes": "--stage needs a value",
		"up --images-from ''": noStage, "up --from-context ''": "is empty", "up --images-from a --pull": "leave out --build",
		"up --stage preview": "reserved", "up --allow everything": "unset-variable",
	} {
		words := strings.Fields(typed)
		for i := range words {
			words[i] = strings.Trim(words[i], "'")
		}
		if out, err := runClient(t, words...); err == nil || !strings.Contains(out+fmt.Sprint(err), want) {
			t.Errorf("%s: want %q in %v\n%s", typed, want, err, out)
		}
	}
}

func TestSuggestedCommandsKeepTheStage(t *testing.T) {
	t.Chdir(t.TempDir())
	useCluster(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if query := r.URL.Query(); !query.Has("labelSelector") && !query.Has("clusterName") {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, "{}")
	}))
	_, err := runClient(t, "compose", "-p", "shop", "-n", "test", "--stage", "staging", "exec", "web", "true")
	if !strings.Contains(fmt.Sprint(err), "`peer compose --stage staging up` deploys the project") {
		t.Errorf("the error is %v", err)
	}
}
