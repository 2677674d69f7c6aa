package releaseapi

import (
	"errors"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
)

// ErrLayout refuses data that the services of a claim would not see.
var ErrLayout = errors.New("the data is not from a Compose project, so the claim's services would not see the files. " +
	"Restore it into a new claim, and copy the files with `peer volume export` and `peer volume import --replace`")

// CopyPatch returns the merge patch for a claim that gets the whole volume of another claim: by a restore, a clone or a snapshot. It is nil if
// the claim needs none. original is nil if nothing is known of it.
//
// A Compose project keeps its files in a subdirectory, and only ClaimSourceAnnotation tells mounts, exports and imports so. The copy inherits
// nothing else: selectors, Helm and `peer up` must not take it for the original.
func CopyPatch(claim, original *metav1.ObjectMeta) ([]byte, error) {
	const patch = `{"metadata":{"annotations":{%q:%s}}}`
	switch has := claim.Annotations[ClaimSourceAnnotation] != ""; {
	case original == nil, has == IsComposeClaim(original):
		return nil, nil
	case !has:
		return fmt.Appendf(nil, patch, ClaimSourceAnnotation, fmt.Sprintf("%q", copySource(claim.Name))), nil
	case claim.Labels[composepod.ProjectLabel] != "":
		return nil, ErrLayout
	}
	return fmt.Appendf(nil, patch, ClaimSourceAnnotation, "null"), nil
}

// CopyMeta returns the metadata of a new claim that gets the whole volume of another one. It is what CopyPatch makes of a bare claim.
func CopyMeta(name string, original *metav1.ObjectMeta) metav1.ObjectMeta {
	meta := metav1.ObjectMeta{Name: name}
	if IsComposeClaim(original) {
		meta.Annotations = map[string]string{ClaimSourceAnnotation: copySource(name)}
	}
	return meta
}

// IsComposeClaim reports whether a claim has its files in the subdirectory. A backup drops annotations that are too large, and keeps the labels.
func IsComposeClaim(claim *metav1.ObjectMeta) bool {
	return claim.Annotations[ClaimSourceAnnotation] != "" || claim.Annotations == nil && claim.Labels[composepod.ProjectLabel] != ""
}

// copySource makes a copy a named volume, also if the original stands for a path or an image's VOLUME.
func copySource(claim string) string { return "volume " + claim }
