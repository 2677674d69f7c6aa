package delivery

import (
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/internal/rules/annotations"
)

func inventory(class Class, names ...string) Inventory {
	files := Inventory{}
	for _, name := range names {
		files[name] = Entry{Class: class}
	}
	return files
}

// site is a claim that gets one release after another, all in the same second.
type site struct {
	*testing.T
	claim corev1.PersistentVolumeClaim
	// images are the files of the sources that a client can read.
	images map[string]Inventory
}

func (s *site) release(source string, offer Offer) (Delivery, Outcome) {
	s.Helper()
	s.claim.Name = "site"
	use := Use{SyncRule: annotations.SyncRule{Path: "data"}, Claim: "site", Source: source}
	planner := NewPlanner([]corev1.PersistentVolumeClaim{s.claim}, nil, time.Unix(1000, 0))
	if last := planner.Last(use); s.images[last.Source] != nil && !last.Complete() {
		planner.Recall(use, s.images[last.Source], "")
	}
	outcome := planner.Offer(use, offer)
	manifest := &unstructured.Unstructured{Object: map[string]any{"kind": "PersistentVolumeClaim", "metadata": map[string]any{"name": "site"}}}
	if err := planner.Stamp(manifest); err != nil {
		s.Fatal(err)
	}
	s.claim.Annotations = manifest.GetAnnotations()
	return ReadLedger(s.claim.Annotations)["data"], outcome
}

func TestFateOfAMissingFile(t *testing.T) {
	file := Names{"file"}
	for _, c := range []struct {
		class          Class
		same, elsewise Outcome
	}{
		{Tracked, Outcome{Deleted: file}, Outcome{Deleted: file}},
		{Unversioned, Outcome{DeletedUnlessWritten: file}, Outcome{DeletedUnlessWritten: file}},
		{Untracked, Outcome{DeletedUnlessWritten: file}, Outcome{Kept: file}},
		{Data, Outcome{Kept: file}, Outcome{Kept: file}},
	} {
		for checkout, want := range map[string]Outcome{"laptop": c.same, "ci": c.elsewise} {
			s := &site{T: t}
			s.release("1", Offer{Files: inventory(c.class, "file"), Checkout: "laptop"})
			next, got := s.release("2", Offer{Files: Inventory{}, Checkout: checkout})
			if !reflect.DeepEqual(got, want) || !slices.Equal(next.Delete, want.Deleted) ||
				!slices.Equal(next.DeleteUnlessWritten, want.DeletedUnlessWritten) {
				t.Errorf("class %d, missing in %s: %+v with the step %+v, want %+v", c.class, checkout, got, next.Step, want)
			}
		}
	}
}

func TestMirrorDeletesWithoutGit(t *testing.T) {
	file := Names{"file"}
	for _, c := range []struct {
		class    Class
		checkout string
		want     Outcome
	}{
		{Unversioned, "laptop", Outcome{Deleted: file}},
		{Untracked, "laptop", Outcome{Deleted: file}},
		{Unversioned, "ci", Outcome{DeletedUnlessWritten: file}},
		{Untracked, "ci", Outcome{Kept: file}},
		{Data, "laptop", Outcome{Kept: file}},
	} {
		s := &site{T: t}
		s.release("1", Offer{Files: inventory(c.class, "file"), Checkout: "laptop", Mirror: true})
		if _, got := s.release("2", Offer{Files: Inventory{}, Checkout: c.checkout, Mirror: true}); !reflect.DeepEqual(got, c.want) {
			t.Errorf("class %d, missing in %s: %+v, want %+v", c.class, c.checkout, got, c.want)
		}
	}
}

// An archive has no Git that could say so again: https://github.com/openonion/connectonion/issues/911
func TestKeptFilesStayData(t *testing.T) {
	s := &site{T: t}
	s.release("1", Offer{Files: inventory(Untracked, "photo"), Checkout: "laptop"})
	for i, files := range []Inventory{{}, {}, inventory(Unversioned, "photo"), {}} {
		if next, _ := s.release(fmt.Sprint("archive", i), Offer{Files: files, Checkout: "ci"}); len(next.Delete)+len(next.DeleteUnlessWritten) > 0 {
			t.Errorf("release %d: %+v", i, next.Step)
		}
	}
}

func TestReleaseAfterAnUndoToRelease04DeletesItsFiles(t *testing.T) {
	s := &site{T: t, images: map[string]Inventory{"old": inventory(Unversioned, "index", "removed", "photo")}}
	s.release("first", Offer{Files: inventory(Data, "photo"), Checkout: "laptop"})
	s.release("new", Offer{Files: inventory(Unversioned, "index", "added"), Checkout: "laptop"})
	if undone, outcome := s.release("old", Offer{}); undone.Complete() || !reflect.DeepEqual(outcome, Outcome{}) {
		t.Errorf("the undo is recorded as %+v, with %+v", undone, outcome)
	}
	next, outcome := s.release("newer", Offer{Files: inventory(Unversioned, "index"), Checkout: "laptop"})
	want := Outcome{DeletedUnlessWritten: Names{"added", "removed"}, Kept: Names{"photo"}}
	if !next.Complete() || !reflect.DeepEqual(outcome, want) {
		t.Errorf("the next release is recorded as %+v, with %+v, want %+v", next, outcome, want)
	}
}

func TestOrderGrowsOnlyWithChanges(t *testing.T) {
	s := &site{T: t}
	offer := Offer{Files: inventory(Tracked, "a"), Checkout: "laptop"}
	first, _ := s.release("1", offer)
	before := s.claim.Annotations[LedgerAnnotation]
	s.release("1", Offer{Files: inventory(Unversioned, "a"), Checkout: "ci"})
	if s.claim.Annotations[LedgerAnnotation] != before {
		t.Error("the same files from an archive change the claim")
	}
	second, _ := s.release("2", offer)
	if third, _ := s.release("1", offer); first.Order >= second.Order || second.Order >= third.Order {
		t.Errorf("the orders are %d, %d and %d", first.Order, second.Order, third.Order)
	}
}

func TestDeletionsWaitForARelease(t *testing.T) {
	s := &site{T: t}
	s.release("1", Offer{Files: inventory(Tracked, "a", "b", "c")})
	run, _ := s.release("2", Offer{Files: inventory(Tracked, "b", "c"), NoDelete: true})
	up, outcome := s.release("2", Offer{Files: inventory(Tracked, "b", "c")})
	if len(run.Delete) > 0 || up.Order <= run.Order || !slices.Equal(outcome.Deleted, Names{"a"}) {
		t.Errorf("run has the step %+v, and the next release %+v", run.Step, up.Step)
	}
	// No pod has applied that release.
	if next, _ := s.release("3", Offer{Files: inventory(Tracked, "c")}); !slices.Equal(next.Delete, Names{"b", "a"}) {
		t.Errorf("the next release deletes %q", next.Delete)
	}
	if next, _ := s.release("4", Offer{Files: inventory(Tracked, "a", "c")}); !slices.Equal(next.Delete, Names{"b"}) {
		t.Errorf("with a file that has returned, it deletes %q", next.Delete)
	}
}

func TestLargeTreesFitIntoAnnotations(t *testing.T) {
	tree := func(packages int) Inventory {
		files := inventory(Tracked, "index.php")
		for i := range packages * 300 {
			files[fmt.Sprintf("vendor/%d/%x.php", i/300, sha256.Sum256(fmt.Append(nil, i)))] = Entry{}
		}
		return files
	}
	for _, packages := range []int{2, 60} {
		s, before := &site{T: t}, tree(packages)
		before["vendor/uploads/photo"] = Entry{Class: Data}
		s.release("1", Offer{Files: before})
		if size := len(s.claim.Annotations[LedgerAnnotation]); size > maxEncodedSize {
			t.Errorf("%d packages take %d bytes", packages, size)
		}
		after := tree(packages - 1)
		next, outcome := s.release("2", Offer{Files: after})
		deletions, _ := outcome.Lines("./app")
		want := fmt.Sprintf("deletes from the volume: the files that left ./app/vendor/%d (except what a service has changed)", packages-1)
		if !slices.Equal(deletions, []string{want}) || next.Delete.Cover("vendor/uploads/photo") {
			t.Errorf("%d packages: the plan says %q, want %q", packages, deletions, want)
		}
		if again, _ := s.release("2", Offer{Files: after}); again.Order != next.Order {
			t.Errorf("%d packages: the same files are delivered again", packages)
		}
	}
}

func TestStampLeavesARelease04Alone(t *testing.T) {
	workload := func(image string) *unstructured.Unstructured {
		var object unstructured.Unstructured
		if err := object.UnmarshalJSON(fmt.Appendf(nil, `{"kind": "Deployment", "spec": {"template": {
			"metadata": {"annotations": {"shoal.io/sync": "[{\"volume\":\"v\",\"path\":\"data\",\"from\":\"f\"}]"}},
			"spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "site"}}, {"name": "f", "image": {"reference": %q}}]}}}}`,
			image)); err != nil {
			t.Fatal(err)
		}
		return &object
	}
	for image, want := range map[string]string{"old": "", "new": `{"v/data":{"order":1000}}`} {
		claim, object := corev1.PersistentVolumeClaim{}, workload(image)
		claim.Name = "site"
		planner := NewPlanner([]corev1.PersistentVolumeClaim{claim}, []*corev1.PodTemplateSpec{PodOf(workload("old"))}, time.Unix(1000, 0))
		planner.Offer(Uses(PodOf(object))[0], Offer{Files: inventory(Tracked, "a")})
		if err := planner.Stamp(object); err != nil || PodOf(object).Annotations[StepsAnnotation] != want || planner.Changed() != (want != "") {
			t.Errorf("%s: the steps are %q (%v), want %q", image, PodOf(object).Annotations[StepsAnnotation], err, want)
		}
	}
}

// FuzzNext checks that no step deletes data, however the inventory is folded.
func FuzzNext(f *testing.F) {
	f.Add("a/b a/c d", "a/photo", "d", uint8(1))
	f.Fuzz(func(t *testing.T, tracked, data, later string, depth uint8) {
		names := func(text string) []string {
			return slices.DeleteFunc(strings.Fields(text), func(name string) bool { return strings.HasSuffix(name, "/") })
		}
		before, after := inventory(Tracked, names(tracked)...), inventory(Tracked, names(later)...)
		for _, name := range names(data) {
			before[name] = Entry{Class: Data}
		}
		next, _ := Delivery{Source: "1", Files: before.fold(int(depth))}.next("2", Offer{Files: after}, 1)
		for _, name := range names(data) {
			if _, stays := after[name]; !stays && slices.Concat(next.Delete, next.DeleteUnlessWritten).Cover(name) {
				t.Errorf("%+v deletes %s", next.Step, name)
			}
		}
	})
}
