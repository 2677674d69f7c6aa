// Package reload decides when a workload's pods roll because a ConfigMap or Secret has changed. It reads the annotations of Stakater's Reloader
// (https://github.com/stakater/Reloader), and is pure.
//
// It compares state, not events: a workload carries the digests of the data that its pods were started with. So no change is missed while no
// controller runs, and a controller's restart rolls nothing.
package reload

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"shoal/internal/saferegexp"
)

// Reloader's annotations. Those of one kind begin with the kind.
const (
	domain      = "reloader.stakater.com/"
	auto        = domain + "auto"
	search      = domain + "search"
	named       = domain + "reload"
	match       = domain + "match"  // on a ConfigMap or Secret
	ignore      = domain + "ignore" // on a ConfigMap or Secret
	pausePeriod = "deployment." + domain + "pause-period"
)

// The kinds of a [Ref].
const (
	ConfigMap = "configmap"
	Secret    = "secret"
)

// Ref is a ConfigMap or Secret in the workload's namespace.
type Ref struct{ Kind, Name string }

func (r Ref) String() string { return r.Kind + "/" + r.Name }

// Template returns the pod template of a Deployment, StatefulSet or DaemonSet, and nil for anything else.
func Template(workload any) *corev1.PodTemplateSpec {
	switch w := workload.(type) {
	case *appsv1.Deployment:
		return &w.Spec.Template
	case *appsv1.StatefulSet:
		return &w.Spec.Template
	case *appsv1.DaemonSet:
		return &w.Spec.Template
	}
	return nil
}

// Rules say which ConfigMaps and Secrets a workload follows. The zero value follows none.
type Rules struct {
	// Pause is how long to collect changes after the first one, if the workload asks for that.
	Pause time.Duration
	kinds map[string]kindRules
	// used are the objects that the pod template refers to. The value is true if pods start without the object.
	used map[Ref]bool
}

type kindRules struct {
	auto, search bool
	named        names
	excluded     []string
}

// RulesOf reads the annotations of a workload. As in Reloader, those of the pod template count for a kind that the workload's own do not
// mention. The error names the values that were ignored.
func RulesOf(workload metav1.Object) (Rules, error) {
	template := Template(workload)
	if template == nil || len(reloaderKeys(workload.GetAnnotations()))+len(reloaderKeys(template.Annotations)) == 0 {
		return Rules{}, nil
	}
	r, problems := Rules{kinds: map[string]kindRules{}, used: usedBy(&template.Spec)}, map[string]bool{}
	known := []string{auto, search, pausePeriod, "deployment." + domain + "paused-at", domain + "last-reloaded-from"}
	budget := newPatternBudget()
	for _, kind := range []string{ConfigMap, Secret} {
		keys, exclude := []string{auto, search, kind + "." + auto, kind + "." + named}, kind+"s.exclude."+named
		known = append(append(known, keys...), exclude)
		from := workload.GetAnnotations()
		if !slices.ContainsFunc(keys, func(key string) bool { _, set := from[key]; return set }) {
			from = template.Annotations
		}
		k := readKind(kind, from, budget, problems)
		for _, list := range []string{workload.GetAnnotations()[exclude], from[exclude]} {
			excluded, err := split(list)
			if err != nil {
				problems[exclude+": "+err.Error()] = true
			}
			k.excluded = append(k.excluded, excluded...)
		}
		if k.auto || k.search || !k.named.empty() {
			r.kinds[kind] = k
		}
	}
	if text, set := workload.GetAnnotations()[pausePeriod]; set {
		if pause, err := time.ParseDuration(text); err == nil && pause >= 0 {
			r.Pause = pause
		} else {
			problems[fmt.Sprintf("%s: %.60q is not a duration such as 5m", pausePeriod, text)] = true
		}
	}
	for _, key := range append(reloaderKeys(workload.GetAnnotations()), reloaderKeys(template.Annotations)...) {
		if key == match || key == ignore {
			problems[key+" has no effect on a workload: put it on the ConfigMap or Secret"] = true
		} else if !slices.Contains(known, key) {
			problems[key+" is not supported by the built-in reload controller"] = true
		}
	}
	if len(problems) == 0 {
		return r, nil
	}
	return r, errors.New(strings.Join(slices.Sorted(maps.Keys(problems)), "\n"))
}

func readKind(kind string, annotations map[string]string, budget *saferegexp.Budget, problems map[string]bool) (k kindRules) {
	flag := func(key string) bool {
		text, set := annotations[key]
		on, err := strconv.ParseBool(text)
		if set && err != nil {
			problems[fmt.Sprintf(`%s: unknown value %.60q, use "true" or "false"`, key, text)] = true
		}
		return on
	}
	all, typed := flag(auto), flag(kind+"."+auto)
	k.auto, k.search = all || typed, flag(search)
	var invalid []string
	k.named, invalid = readNames(annotations[kind+"."+named], budget)
	for _, problem := range invalid {
		problems[kind+"."+named+": "+problem] = true
	}
	return k
}

func reloaderKeys(annotations map[string]string) (keys []string) {
	for key := range annotations {
		if strings.Contains(key, domain) {
			keys = append(keys, key)
		}
	}
	return keys
}

// Enabled reports whether the workload has opted in.
func (r Rules) Enabled() bool { return len(r.kinds) > 0 }

// Follows reports whether the workload keeps a digest of an object. Whether a change rolls the pods also depends on the object's annotations.
func (r Rules) Follows(ref Ref) bool {
	k := r.kinds[ref.Kind]
	_, used := r.used[ref]
	return !slices.Contains(k.excluded, ref.Name) && (used && (k.auto || k.search) || k.named.match(ref.Name))
}

// rollsFor reports whether a change of a followed object rolls the pods.
func (r Rules) rollsFor(c Config) bool {
	k := r.kinds[c.Kind]
	return c.Annotations[ignore] != "true" && (k.auto || k.named.match(c.Name) || c.Annotations[match] == "true")
}

// usedBy finds the ConfigMaps and Secrets that containers read. Pull secrets and the credentials of volume drivers are not among them.
func usedBy(spec *corev1.PodSpec) map[Ref]bool {
	used := map[Ref]bool{}
	use := func(kind, name string, optional *bool) {
		before, known := used[Ref{kind, name}]
		used[Ref{kind, name}] = ptr.Deref(optional, false) && (before || !known)
	}
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, from := range c.EnvFrom {
			if s := from.ConfigMapRef; s != nil {
				use(ConfigMap, s.Name, s.Optional)
			}
			if s := from.SecretRef; s != nil {
				use(Secret, s.Name, s.Optional)
			}
		}
		for _, env := range c.Env {
			from := ptr.Deref(env.ValueFrom, corev1.EnvVarSource{})
			if s := from.ConfigMapKeyRef; s != nil {
				use(ConfigMap, s.Name, s.Optional)
			}
			if s := from.SecretKeyRef; s != nil {
				use(Secret, s.Name, s.Optional)
			}
		}
	}
	for _, volume := range spec.Volumes {
		if s := volume.ConfigMap; s != nil {
			use(ConfigMap, s.Name, s.Optional)
		}
		if s := volume.Secret; s != nil {
			use(Secret, s.SecretName, s.Optional)
		}
		for _, source := range ptr.Deref(volume.Projected, corev1.ProjectedVolumeSource{}).Sources {
			if s := source.ConfigMap; s != nil {
				use(ConfigMap, s.Name, s.Optional)
			}
			if s := source.Secret; s != nil {
				use(Secret, s.Name, s.Optional)
			}
		}
	}
	return used
}

// Check says, one problem a line, which of an object's Reloader annotations have no effect.
func Check(object runtime.Object) error {
	o, ok := object.(metav1.Object)
	if !ok {
		return nil
	}
	if Template(o) != nil {
		_, err := RulesOf(o)
		return err
	}
	switch object.(type) {
	case *corev1.ConfigMap, *corev1.Secret:
		keys := slices.DeleteFunc(reloaderKeys(o.GetAnnotations()), func(key string) bool { return key == match || key == ignore })
		if len(keys) > 0 {
			return fmt.Errorf("%s has no effect on a ConfigMap or Secret: put it on the workload", slices.Min(keys))
		}
		return nil
	}
	// ReplicaSets and pods inherit annotations from their owner.
	if keys := reloaderKeys(o.GetAnnotations()); len(keys) > 0 && metav1.GetControllerOfNoCopy(o) == nil {
		return fmt.Errorf("%s has no effect: only Deployments, StatefulSets and DaemonSets are reloaded", slices.Min(keys))
	}
	return nil
}
