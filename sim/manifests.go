package sim

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"shoal/internal/manifestfile"
	"shoal/internal/textfile"
	"shoal/placement"
	"shoal/sim/model"
)

const (
	formManifests = "workloads FOLDER [only NAME …]"
	// Limits for a directory of manifests.
	maxManifests      = 1000
	largestManifest   = 4 << 20
	defaultPodGrace   = 30
	manifestNamespace = "default"
)

// parseManifests loads the Deployments, StatefulSets, DaemonSets and Jobs of a directory, or only the named ones.
func (p *parser) parseManifests(r *reader) {
	dir := r.word()
	if r.err != nil {
		return
	}
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(p.dir, dir)
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		r.fail("%v", err)
		return
	}
	if strings.ContainsAny(dir, " \t#") {
		r.fail("the path %q has white space or a # in it", dir)
		return
	}
	workloads, leftOut, err := readManifests(dir)
	if err != nil {
		r.fail("%v", err)
		return
	}
	if r.optional("only") {
		workloads = r.only(workloads)
	}
	for _, w := range workloads {
		if slices.ContainsFunc(p.scenario.Config.Workloads, func(other model.Workload) bool { return other.Name == w.Name }) {
			r.fail("there is a %q already", w.Name)
		}
		p.pods += w.Replicas
		if p.pods > maxPods {
			r.fail("that makes more than %d pods", maxPods)
		}
	}
	p.scenario.Config.Workloads = append(p.scenario.Config.Workloads, workloads...)
	p.scenario.LeftOut = append(p.scenario.LeftOut, leftOut...)
}

// only reads names up to the end of the line, and returns the workloads with those names.
func (r *reader) only(all []model.Workload) []model.Workload {
	names := make([]string, len(all))
	for i, w := range all {
		names[i] = w.Name
	}
	var kept []model.Workload
	for more := true; more && r.err == nil; more = len(r.words) > 0 {
		name := r.word()
		i := slices.Index(names, name)
		if i < 0 {
			r.failMeant(name, names, "the directory has no workload %q", name)
			return nil
		}
		kept = append(kept, all[i])
	}
	return kept
}

// readManifests reads the YAML and JSON files of a directory, sorted by name. leftOut lists the kinds that are not simulated, with counts.
func readManifests(dir string) (workloads []model.Workload, leftOut []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("the directory of manifests cannot be read: %w", err)
	}
	all := manifests{others: map[string]int{}}
	files := 0
	for _, entry := range entries {
		if !slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(entry.Name()))) || !entry.Type().IsRegular() {
			continue
		}
		files++
		if files > maxManifests {
			return nil, nil, fmt.Errorf("%s has more than %d manifests", dir, maxManifests)
		}
		if info, err := entry.Info(); err != nil || info.Size() > largestManifest {
			return nil, nil, fmt.Errorf("%s is larger than %d MiB, or gone", entry.Name(), largestManifest>>20)
		}
		text, err := textfile.Read(filepath.Join(dir, entry.Name()))
		if err != nil {
			return nil, nil, err
		}
		if err = textfile.CheckYAML(text); err == nil {
			err = all.read(text)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", entry.Name(), err)
		}
	}
	if len(all.workloads) == 0 {
		return nil, nil, fmt.Errorf("%s has no file (.yaml, .yml, .json) with a Deployment, a StatefulSet, a DaemonSet or a Job", dir)
	}
	all.attachBudgets()
	workloads = all.workloads
	for i := range workloads {
		workloads[i].Folder = dir
	}
	for kind, n := range all.others {
		leftOut = append(leftOut, fmt.Sprintf("%s (%d)", kind, n))
	}
	slices.Sort(leftOut)
	return workloads, leftOut, nil
}

// manifests collects the objects of a directory.
type manifests struct {
	workloads  []model.Workload
	namespaces []string // the manifest's namespace, for each workload
	budgets    []policyv1.PodDisruptionBudget
	others     map[string]int // counts of objects that are not simulated, by kind
}

// attachBudgets gives each workload the disruption budgets that select its pods. A budget that selects several workloads is copied to each, because
// each workload has its own namespace in the simulation. A budget that selects none is reported as not simulated.
func (all *manifests) attachBudgets() {
	for i := range all.budgets {
		budget, used := &all.budgets[i], false
		for k := range all.workloads {
			w := &all.workloads[k]
			if all.namespaces[k] == namespaceOf(&budget.ObjectMeta) && placement.Protects(budget, w.Template.Labels) {
				w.Budgets, used = append(w.Budgets, budget.Spec), true
			}
		}
		if !used {
			all.others["PodDisruptionBudget that protects none of these pods"]++
		}
	}
}

// namespaceOf returns a manifest's namespace, or the default.
func namespaceOf(meta *metav1.ObjectMeta) string { return cmp.Or(meta.Namespace, manifestNamespace) }

// read adds the documents of a file.
func (all *manifests) read(text string) error {
	for what, err := range manifestfile.Objects(text) {
		if errors.Is(err, manifestfile.ErrNoObject) && what.Kind == "" && what.APIVersion == "" {
			continue // another tool's file, such as a chart's values
		}
		if err != nil && !errors.Is(err, manifestfile.ErrNoObject) {
			return fmt.Errorf("document %d: %w", what.Document, err)
		}
		document := what.JSON
		var meta metav1.ObjectMeta
		var w model.Workload
		switch {
		case what.Kind == "Deployment" && what.APIVersion == "apps/v1":
			var d appsv1.Deployment
			if err = yaml.UnmarshalStrict(document, &d); err == nil {
				meta = d.ObjectMeta
				w, err = workloadOf(&meta, d.Spec.Replicas, &d.Spec.Template, false)
			}
		case what.Kind == "StatefulSet" && what.APIVersion == "apps/v1":
			var s appsv1.StatefulSet
			if err = yaml.UnmarshalStrict(document, &s); err == nil {
				meta = s.ObjectMeta
				w, err = workloadOf(&meta, s.Spec.Replicas, &s.Spec.Template, true)
			}
		case what.Kind == placement.KindDaemonSet && what.APIVersion == "apps/v1":
			var d appsv1.DaemonSet
			if err = yaml.UnmarshalStrict(document, &d); err == nil {
				meta = d.ObjectMeta
				w, err = workloadOf(&meta, nil, &d.Spec.Template, false)
				w.Daemon = true
			}
		case what.Kind == placement.KindJob && what.APIVersion == "batch/v1":
			var j batchv1.Job
			if err = yaml.UnmarshalStrict(document, &j); err == nil {
				meta = j.ObjectMeta
				w, err = jobOf(&j)
			}
		case what.Kind == placement.KindBudget && what.APIVersion == "policy/v1":
			var b policyv1.PodDisruptionBudget
			if err = yaml.UnmarshalStrict(document, &b); err == nil {
				err = checkBudget(&b)
			}
			all.budgets = append(all.budgets, b)
		default:
			all.others[what.Kind]++
			continue
		}
		if err != nil {
			return fmt.Errorf("document %d, a %s: %w", what.Document, what.Kind, err)
		}
		if w.Replicas > 0 {
			all.workloads, all.namespaces = append(all.workloads, w), append(all.namespaces, namespaceOf(&meta))
		}
	}
	return nil
}

// checkBudget returns an error for a budget that the API would reject.
func checkBudget(b *policyv1.PodDisruptionBudget) error {
	if b.Spec.MinAvailable != nil && b.Spec.MaxUnavailable != nil {
		return fmt.Errorf("%s has both minAvailable and maxUnavailable", b.Name)
	}
	if _, err := metav1.LabelSelectorAsSelector(b.Spec.Selector); err != nil {
		return fmt.Errorf("%s: %w", b.Name, err)
	}
	for _, bound := range []*intstr.IntOrString{b.Spec.MinAvailable, b.Spec.MaxUnavailable} {
		if n, err := intstr.GetScaledValueFromIntOrPercent(new(ptr.Deref(bound, intstr.FromInt32(0))), 100, true); err != nil || n < 0 {
			return fmt.Errorf("%s: %s is neither a number of pods nor a share of them like 25%%", b.Name, bound)
		}
	}
	return nil
}

// workloadOf builds a workload from a pod template. It keeps what affects scheduling, and applies the API's defaults.
func workloadOf(meta *metav1.ObjectMeta, replicas *int32, template *corev1.PodTemplateSpec, stateful bool) (model.Workload, error) {
	name := meta.Name
	if meta.Namespace != "" && meta.Namespace != manifestNamespace {
		name = meta.Namespace + "-" + name
	}
	switch {
	case len(validation.IsDNS1123Label(name)) > 0:
		return model.Workload{}, fmt.Errorf("%q cannot be a name: lower-case letters, digits and dashes, at most 63", name)
	case ptr.Deref(replicas, 1) < 0:
		return model.Workload{}, fmt.Errorf("%s: %d replicas", name, *replicas)
	case len(template.Spec.Containers) == 0:
		return model.Workload{}, fmt.Errorf("%s has no container", name)
	}
	spec := template.Spec.DeepCopy()
	spec.Volumes = nil
	spec.RestartPolicy, spec.SchedulerName = corev1.RestartPolicyAlways, corev1.DefaultSchedulerName
	if spec.TerminationGracePeriodSeconds == nil {
		spec.TerminationGracePeriodSeconds = new(int64(defaultPodGrace))
	}
	for _, containers := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range containers {
			c := &containers[i]
			c.VolumeMounts, c.VolumeDevices = nil, nil
			for resource, limit := range c.Resources.Limits {
				if _, asked := c.Resources.Requests[resource]; !asked {
					if c.Resources.Requests == nil {
						c.Resources.Requests = corev1.ResourceList{}
					}
					c.Resources.Requests[resource] = limit
				}
			}
			for resource, q := range c.Resources.Requests {
				if q.Sign() < 0 {
					return model.Workload{}, fmt.Errorf("%s: the container %s asks for %s %s", name, c.Name, q.String(), resource)
				}
			}
		}
	}
	for i := range spec.TopologySpreadConstraints {
		if c := &spec.TopologySpreadConstraints[i]; c.WhenUnsatisfiable == "" {
			c.WhenUnsatisfiable = corev1.DoNotSchedule
		}
	}
	return model.Workload{
		Name: name, Stateful: stateful, Replicas: int(ptr.Deref(replicas, 1)), Requests: requestsOf(spec),
		Template: &corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: template.Labels, Annotations: template.Annotations}, Spec: *spec},
	}, nil
}

// requestsOf sums the requests of a pod's containers, for callers that only estimate capacity.
func requestsOf(spec *corev1.PodSpec) corev1.ResourceList {
	sum := corev1.ResourceList{}
	for _, c := range spec.Containers {
		for resource, q := range c.Resources.Requests {
			have := sum[resource]
			have.Add(q)
			sum[resource] = have
		}
	}
	return sum
}

// manifestLines returns the "workloads" lines for the workloads that were loaded from directories.
func manifestLines(workloads []model.Workload) []string {
	var lines, dirs []string
	names := map[string][]string{}
	for _, w := range workloads {
		if w.Folder == "" {
			continue
		}
		if !slices.Contains(dirs, w.Folder) {
			dirs = append(dirs, w.Folder)
		}
		names[w.Folder] = append(names[w.Folder], w.Name)
	}
	for _, dir := range dirs {
		lines = append(lines, "workloads "+dir+" only "+strings.Join(names[dir], " "))
	}
	return lines
}
