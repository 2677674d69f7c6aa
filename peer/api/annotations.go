package api

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/admission"
	apiwarning "k8s.io/apiserver/pkg/warning"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	"k8s.io/kubernetes/pkg/apis/apps"
	"k8s.io/kubernetes/pkg/apis/batch"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/apis/networking"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/reload"
	"shoal/internal/rules/rollout"
	"shoal/internal/spelling"
	"shoal/internal/warning"
	"shoal/peer/network/gateway/compile"
)

// annotationWarningsName is the name of the admission plugin.
const annotationWarningsName = "AnnotationWarnings"

// annotationChecks take a versioned object, and return one line for each annotation that will not do what its author expects.
var annotationChecks = []func(runtime.Object) error{
	rollout.Check,
	reload.Check,
	annotations.CheckAllPorts,
	annotations.CheckNames,
	annotations.CheckAfter,
	annotations.CheckSeed,
	annotations.CheckTmpfs,
	annotations.CheckUser,
	annotations.CheckSync,
	annotations.CheckDockerBehavior,
	annotations.CheckProcess,
	annotations.CheckDNS,
}

// annotationWarnings warns about wrong values of the annotations that Shoal acts on. It refuses only a new misspelling of one that protects
// something: any annotation is valid in Kubernetes, and an object that an older version stored must remain updatable.
type annotationWarnings struct{ *admission.Handler }

func newAnnotationWarnings() annotationWarnings {
	return annotationWarnings{admission.NewHandler(admission.Create, admission.Update)}
}

// Validate implements admission.ValidationInterface.
func (annotationWarnings) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if user := a.GetUserInfo(); a.GetSubresource() != "" || user != nil && user.GetName() == leader { // nobody reads a leader's warnings
		return nil
	}
	if o, ok := a.GetObject().(metav1.Object); ok {
		if err := checkProtections(o, a.GetOldObject()); err != nil {
			return admission.NewForbidden(a, err)
		}
		warnOfSpelling(ctx, o.GetAnnotations())
	}
	checks := annotationChecks
	switch o := a.GetObject().(type) {
	case *apps.Deployment:
		warnOfSpelling(ctx, o.Spec.Template.Annotations)
	case *apps.StatefulSet:
		warnOfSpelling(ctx, o.Spec.Template.Annotations)
	case *apps.DaemonSet:
		warnOfSpelling(ctx, o.Spec.Template.Annotations)
	case *batch.Job:
		warnOfSpelling(ctx, o.Spec.Template.Annotations)
	case *batch.CronJob:
		warnOfSpelling(ctx, o.Spec.JobTemplate.Spec.Template.Annotations)
	case *networking.Ingress:
		checks = []func(runtime.Object) error{compile.CheckLimits, compile.CheckFeatures}
	case *apps.ReplicaSet, *core.Pod, *core.Service:
	case *core.ConfigMap, *core.Secret:
		checks = []func(runtime.Object) error{reload.Check}
	case *core.PersistentVolumeClaim:
		if _, err := annotations.ParseBackup(o.Annotations); err != nil {
			apiwarning.AddWarning(ctx, "", warning.Ignored.Textf("%v", err))
		}
		return nil
	default:
		return nil
	}
	object, err := legacyscheme.Scheme.UnsafeConvertToVersion(a.GetObject(), a.GetKind().GroupVersion())
	if err != nil {
		return err
	}
	for _, check := range checks {
		if err := check(object); err != nil {
			for line := range strings.SplitSeq(err.Error(), "\n") {
				apiwarning.AddWarning(ctx, "", warning.Failed.Textf("%s", line))
			}
		}
	}
	return nil
}

// userAnnotations are the annotations below shoal.io/ that users write.
var userAnnotations = []string{
	"access-log", "acme-retry", "after", "all-ports", "backup", "compress", "ignore-last-replica", "keep", "login", "names", "net-sysctls",
	"on-exit", "on-crash", "on-failure", "oom-kill", "ready-port", "resolver", "seed", "shared-with", "stop-signal", "sync", "ulimits", "user",
	"endpoint-mode", "host-gateway", "concurrent-writers", "tmpfs", "max-restarts",
}

// misspelt returns the annotation that a key resembles, or "".
func misspelt(key string) string {
	if name, ours := strings.CutPrefix(key, "shoal.io/"); ours {
		if meant := spelling.Nearest(name, userAnnotations); meant != "" && meant != name {
			return "shoal.io/" + meant
		}
	}
	return ""
}

func warnOfSpelling(ctx context.Context, all map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if meant := misspelt(key); meant != "" {
			apiwarning.AddWarning(ctx, "", warning.Ignored.Textf("%s is unknown and has no effect: did you mean %s?", key, meant))
		}
	}
}

// protections are the annotations without which a site is public, a hostname is open to other namespaces, or an image is deleted.
var protections = []string{"shoal.io/login", "shoal.io/shared-with", "shoal.io/keep"}

// checkProtections refuses a misspelt protection that the old object, which may be nil, does not have.
func checkProtections(o metav1.Object, old runtime.Object) error {
	var stored map[string]string
	if old, exists := old.(metav1.Object); exists {
		stored = old.GetAnnotations()
	}
	for _, key := range slices.Sorted(maps.Keys(o.GetAnnotations())) {
		if _, isStored := stored[key]; !isStored && slices.Contains(protections, misspelt(key)) {
			return fmt.Errorf("the annotation %s is unknown, and would protect nothing: write %s, or remove it", key, misspelt(key))
		}
	}
	return nil
}
