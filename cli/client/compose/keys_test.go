package compose

import (
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/tree"
)

// TestKeysCoverTheSchema fails when an update of compose-go adds or removes a key.
func TestKeysCoverTheSchema(t *testing.T) {
	specified := schema.AttributePaths()
	for _, path := range specified {
		_, decided := rules[path]
		for parent := path.Parent(); !decided && parent != ""; parent = parent.Parent() {
			r, known := rules[parent]
			decided = known && r.verdict != mapped
		}
		if !decided {
			t.Errorf("%s has no rule", path)
		}
	}
	seen := map[tree.Path]bool{}
	for _, group := range ruleGroups {
		for key := range strings.FieldsSeq(group.keys) {
			path := tree.Path(group.prefix + key)
			switch {
			case seen[path]:
				t.Errorf("%s has two rules", path)
			case !slices.Contains(specified, path):
				t.Errorf("%s is not in the schema", path)
			case group.verdict >= warned && group.reason == "", group.verdict == refused && group.remedy == "":
				t.Errorf("%s needs a reason and, if it is refused, a remedy", path)
			}
			seen[path] = true
		}
	}
}

func TestKeysOfNewerSchemasAreRefused(t *testing.T) {
	web := map[string]any{"image": "web", "teleport": true, "x-mine": 1, "deploy": map[string]any{"warp": 9}, "devices": []any{}}
	found := UnmappedKeys(map[string]any{"services": map[string]any{"my.web": web}})
	if len(found) != 2 || found[0].String() != "services.my.web.deploy.warp" || found[1].String() != "services.my.web.teleport" {
		t.Fatalf("unmapped keys: %v", found)
	}
	for _, path := range found {
		if ruleOf(path) != unknownKey {
			t.Errorf("%s has the rule %v", path, ruleOf(path))
		}
	}
}
