package client

import (
	"fmt"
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
