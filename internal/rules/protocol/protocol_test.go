package protocol

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func node(name string, features ...string) corev1.Node {
	return corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"shoal.io/peer": "1"}},
		Status:     corev1.NodeStatus{DeclaredFeatures: features},
	}
}

func TestNodeLevels(t *testing.T) {
	got := OfNodes([]corev1.Node{
		node("unannounced", "RestartAllContainersOnContainerExits", "ShoalDockerNames"),
		node("oldest", "ShoalDockerNames", "ShoalProtocol"+strconv.Itoa(int(Oldest))),
		node("current", Current.NodeFeature()),
		node("future", "ShoalProtocol120"),
		node("malformed", "ShoalProtocol", "ShoalProtocolX", "ShoalProtocol99999", "9"),
		{ObjectMeta: metav1.ObjectMeta{Name: "virtual-kubelet"}},
	})
	want := Peers{"unannounced": 0, "oldest": Oldest, "current": Current, "future": 120, "malformed": 0}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestLevelsNameTheirReleases(t *testing.T) {
	for level, want := range map[Level]string{0: "0.6 or earlier", 7: "0.7", 12: "0.12"} {
		if got := level.String(); got != want {
			t.Errorf("level %d is %q, want %q", level, got, want)
		}
	}
}

func TestRequireNamesOlderPeers(t *testing.T) {
	declared := Features()
	defer func() { features = declared }()
	feature := declare(Feature{Name: "flying", Needs: Current, Otherwise: "pods walk"})
	if !slices.Contains(Features(), feature) {
		t.Errorf("the declarations are %v", Features())
	}
	peers := Peers{"c": Oldest, "b": Current, "a": 0, "d": Current + 1}
	want := fmt.Sprintf("flying: a version before %s runs on a, c, so pods walk. Run `peer upgrade`", Current)
	if got := fmt.Sprint(peers.Require(feature)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if err := (Peers{"b": Current, "d": Current + 1}).Require(feature); err != nil {
		t.Errorf("all peers have the level: %v", err)
	}
}

func TestFeaturesAreComplete(t *testing.T) {
	for _, f := range Features() {
		if f.Name == "" || f.Page == "" || f.Otherwise == "" || f.Needs > Current {
			t.Errorf("incomplete declaration: %+v", f)
		}
	}
}

// TestNoLevelIsTooOld fails when a new release begins, until the branches for the release before the last one are deleted.
// TestSettingsDeclareLevels does the same for settings.
func TestNoLevelIsTooOld(t *testing.T) {
	for _, f := range Features() {
		if f.Needs <= Oldest {
			t.Errorf("every supported peer has the feature %s: delete its declaration and its checks", f.Name)
		}
	}
	constants := levelConstants(t)
	if constants["Current"] != Current {
		t.Fatalf("the source declares the levels %v", constants)
	}
	for name, level := range constants {
		if level < Oldest {
			t.Errorf("peers of %s are refused: delete the constant %s, and the code that uses it", level, name)
		}
	}
}

// levelConstants returns the constants of type Level in this package's source, by name.
func levelConstants(t *testing.T) map[string]Level {
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	positions := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		file, err := parser.ParseFile(positions, path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		if file.Name.Name == "protocol" {
			files = append(files, file)
		}
	}
	// Without an importer every import is an error, but the levels need no import.
	config := types.Config{IgnoreFuncBodies: true, Error: func(error) {}}
	checked, _ := config.Check("protocol", positions, files, nil)
	levels := map[string]Level{}
	for _, name := range checked.Scope().Names() {
		if c, is := checked.Scope().Lookup(name).(*types.Const); is && c.Type().String() == "protocol.Level" {
			value, _ := constant.Uint64Val(c.Val())
			levels[name] = Level(value)
		}
	}
	return levels
}
