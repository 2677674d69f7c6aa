package filesync

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/delivery"
)

// pod is one application of a rule to data, or to a path below. service is what a container does before it.
type pod struct {
	service, below, files string
	step                  delivery.Step
}

func TestSyncFollowsTheOrder(t *testing.T) {
	t.Parallel()
	at := func(order int64, deleted ...string) delivery.Step {
		return delivery.Step{Order: order, Delete: deleted}
	}
	unlessWritten := delivery.Step{Order: 2, DeleteUnlessWritten: delivery.Names{"./"}}
	for name, c := range map[string]struct {
		pods       []pod
		want, kept string
	}{
		"an older pod reverts nothing": {pods: []pod{{files: "a=1", step: at(1)}, {files: "a=2 b=2", step: at(2)}, {files: "a=1", step: at(1)}},
			want: "a=2 b=2"},
		"nor does one without an order": {pods: []pod{{files: "a=1"}, {files: "a=2 b=2", step: at(2)}, {files: "a=1"}}, want: "a=2 b=2"},
		"only named files are deleted": {pods: []pod{{files: "a=1 d/b=1 photo=1", step: at(1)}, {files: "z=1", step: at(2, "a", "d/")}},
			want: "photo=1 z=1"},
		"a later release deletes what a run has spared": {
			pods: []pod{{files: "a=1 b=1", step: at(1)}, {files: "b=2", step: at(2)}, {files: "b=2", step: at(3, "a")}}, want: "b=2",
		},
		"a replaced pod deletes nothing": {
			pods: []pod{{files: "a=1 z=1", step: at(1)}, {files: "z=1", step: at(2, "a")}, {service: "a=1", files: "z=1", step: at(2, "a")}},
			want: "a=1 z=1",
		},
		"a kept file that the service deleted does not return": {
			pods: []pod{{files: "photo=1 z=1", step: at(1)}, {files: "z=1", step: at(2)}, {service: "-photo", files: "photo=1 z=1", step: at(3)}},
			want: "z=1",
		},
		"an untracked file where no service writes": {pods: []pod{{files: "a=1 z=1", step: at(1)}, {files: "z=1", step: unlessWritten}}, want: "z=1"},
		"an untracked file among uploads": {pods: []pod{{files: "a=1 z=1", step: at(1)}, {service: "d/new=s", files: "z=1", step: unlessWritten}},
			want: "a=1 d/new=s z=1", kept: "a"},
		"the first ordered delivery names what it keeps": {
			pods: []pod{{files: "a=1 z=1"}, {files: "z=1", step: at(1)}}, want: "a=1 z=1", kept: "a",
		},
		"a newer part stays": {
			pods: []pod{{below: "/d", files: "b=2", step: at(2)}, {files: "a=1 d/b=1 d/c=1", step: at(1)}}, want: "a=1 d/b=2",
		},
		"an older part changes nothing": {pods: []pod{{files: "d/b=2", step: at(2)}, {below: "/d", files: "b=1", step: at(1)}}, want: "d/b=2"},
		"an initial delivery fills only an empty path": {
			pods: []pod{{files: "a=1", step: delivery.Step{Initial: true}}, {files: "b=2", step: delivery.Step{Initial: true}}}, want: "a=1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			volume := t.TempDir()
			var result Result
			for _, p := range c.pods {
				change(t, filepath.Join(volume, "data"), p.service)
				result = deliverWith(t, volume, p.files, annotations.SyncRule{Path: "data" + p.below, From: "files"}, Options{Step: p.step})
			}
			got := listing(t, filepath.Join(volume, "data"))
			if got != c.want || strings.Join(result.Kept, " ") != c.kept || len(result.Conflicts) > 0 {
				t.Errorf("the volume has %q, want %q; the last result is %+v", got, c.want, result)
			}
		})
	}
}

// Git has no empty directories, and the service may need this one.
func TestSyncDeletesADirectoryOnlyWithAFile(t *testing.T) {
	t.Parallel()
	volume := t.TempDir()
	deliverWith(t, volume, "cache/ old/a=1 z=1", whole, Options{Step: delivery.Step{Order: 1}})
	deliverWith(t, volume, "z=1", whole, Options{Step: delivery.Step{Order: 2, Delete: delivery.Names{"./"}}})
	if entries, err := os.ReadDir(filepath.Join(volume, "data")); err != nil || len(entries) != 2 || entries[0].Name() != "cache" {
		t.Errorf("the volume has %v (%v)", entries, err)
	}
}
