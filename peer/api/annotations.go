package api

import (
	"context"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	"k8s.io/kubernetes/pkg/apis/apps"
	"k8s.io/kubernetes/pkg/apis/batch"
	"k8s.io/kubernetes/pkg/apis/core"

	"shoal/internal/annotations"
	"shoal/internal/reload"
	"shoal/internal/rollout"
)

// annotationWarningsName is the admission plugin's.
const annotationWarningsName = "AnnotationWarnings"

// annotationChecks take a versioned object, and return one line for each annotation that will not do what its author expects.
var annotationChecks = []func(runtime.Object) error{
	rollout.Check,
	reload.Check,
	annotations.CheckAllPorts,
	annotations.CheckNames,
	annotations.CheckAfter,
	annotations.CheckSeed,
	annotations.CheckUser,
}

// annotationWarnings warns about wrong values of the annotations that Shoal acts on. It refuses nothing: any annotation is valid in Kubernetes,
// and an object that an older version stored must remain updatable.
type annotationWarnings struct{ *admission.Handler }

func newAnnotationWarnings() annotationWarnings {
	return annotationWarnings{admission.NewHandler(admission.Create, admission.Update)}
}

// Validate implements admission.ValidationInterface.
func (annotationWarnings) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	switch a.GetObject().(type) {
	case *apps.Deployment, *apps.StatefulSet, *apps.DaemonSet, *apps.ReplicaSet, *batch.Job, *batch.CronJob, *core.Pod, *core.Service:
	default:
		return nil
	}
	if user := a.GetUserInfo(); a.GetSubresource() != "" || user != nil && user.GetName() == leader { // nobody reads a leader's warnings
		return nil
	}
	object, err := legacyscheme.Scheme.UnsafeConvertToVersion(a.GetObject(), a.GetKind().GroupVersion())
	if err != nil {
		return err
	}
	for _, check := range annotationChecks {
		if err := check(object); err != nil {
			for line := range strings.SplitSeq(err.Error(), "\n") {
				warning.AddWarning(ctx, "", line)
			}
		}
	}
	return nil
}
