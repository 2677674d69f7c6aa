package releaseapi

import (
	"errors"
	"reflect"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
)

func TestCopyShowsWhatItsOriginalShowed(t *testing.T) {
	project := map[string]string{composepod.ProjectLabel: "shop"}
	source := map[string]string{ClaimSourceAnnotation: "path ./uploads", "meta.helm.sh/release-name": "shop"}
	own, plain := &metav1.ObjectMeta{Labels: project, Annotations: source}, &metav1.ObjectMeta{Name: "copy"}
	copied := CopyMeta("copy", own)
	want := metav1.ObjectMeta{Name: "copy", Annotations: map[string]string{ClaimSourceAnnotation: "volume copy"}}
	if !reflect.DeepEqual(copied, want) {
		t.Errorf("the copy of a project's claim has %+v", copied)
	}
	if got := CopyMeta("copy", &metav1.ObjectMeta{Labels: map[string]string{"app": "db"}}); !reflect.DeepEqual(&got, plain) {
		t.Errorf("the copy of a plain claim has %+v", got)
	}
	const adds, removes = `{"metadata":{"annotations":{"compose.shoal.io/source":"volume copy"}}}`,
		`{"metadata":{"annotations":{"compose.shoal.io/source":null}}}`
	for name, test := range map[string]struct {
		claim, original *metav1.ObjectMeta
		patch           string
		err             error
	}{
		"into a plain claim":            {plain, own, adds, nil},
		"the copy of a copy":            {plain, &copied, adds, nil},
		"a backup without annotations":  {plain, &metav1.ObjectMeta{Labels: project}, adds, nil},
		"into a stage":                  {own, &copied, "", nil},
		"between plain claims":          {plain, plain, "", nil},
		"plain data replaces a copy":    {&copied, plain, removes, nil},
		"plain data in a project's own": {own, plain, "", ErrLayout},
		"the backup of a deleted claim": {own, nil, "", nil},
	} {
		if patch, err := CopyPatch(test.claim, test.original); string(patch) != test.patch || !errors.Is(err, test.err) {
			t.Errorf("%s: %s, %v", name, patch, err)
		}
	}
}
