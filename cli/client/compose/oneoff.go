package compose

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/podexec"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
	"shoal/internal/writers"
	"shoal/peer/wire/releaseapi"
	"shoal/placement"
)

const (
	// noEntrypointAnnotation is "true" on a pod template whose command is no entrypoint, because the file has reset that.
	noEntrypointAnnotation = "compose.shoal.io/no-entrypoint"
	// oneOffIDLabel lets the policies of a one-off pod select it.
	oneOffIDLabel = "compose.shoal.io/run-id"
)

// OneOffOptions are the arguments of `peer compose run`.
type OneOffOptions struct {
	// Service is the name of the service's objects. ID is unique, and part of the names of all objects.
	Service, ID string
	// Name replaces the pod's name.
	Name string
	// Command and Entrypoint replace the service's, unless they are nil.
	Command, Entrypoint []string
	Env, Labels         map[string]string
	User, Dir           string
	CapAdd, CapDrop     []string
	Stdin, TTY          bool
	// Image is the service's, if it is known.
	Image Image
	// Mounts are added to the service's. They need the namespace's Claims, and Files unless the command has none.
	Mounts []types.ServiceVolumeConfig
	Claims []corev1.PersistentVolumeClaim
	Files  *Project
	// Idle runs no command, and keeps the service's anonymous volumes. The pod then only gives access to the service's files.
	Idle bool
}

// OneOff is a pod that runs a command as a service would, with the objects that it needs. No Service and no workload selects it.
type OneOff struct {
	Pod *corev1.Pod
	// Secrets are copies: the release may not have the originals yet, or prune them while the pod starts.
	Secrets  []*corev1.Secret
	Policies []*networkingv1.NetworkPolicy
	// Dependencies are the service's.
	Dependencies []annotations.Dependency
	// Copies are made through the first init container, and back through the second container.
	Copies []Copy
	// Warnings are for the user.
	Warnings []string

	options OneOffOptions
}

// NewOneOff derives a one-off pod from a service among the parts. pods and policies are those of the namespace.
func NewOneOff(parts []Part, options OneOffOptions, pods []corev1.Pod, policies []networkingv1.NetworkPolicy) (*OneOff, error) {
	var services []string
	var workload Part
	for _, p := range parts {
		if p.Pod != nil {
			services = append(services, p.Service)
		}
		if p.Pod != nil && p.Service == options.Service {
			workload = p
		}
	}
	if workload.Pod == nil {
		return nil, NoSuchService(options.Service, services)
	}
	template := workload.Pod.DeepCopy()
	o := &OneOff{Pod: &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}, options: options}
	o.Dependencies, _ = annotations.Dependencies(workload.Annotations) // this package wrote them
	o.detach()
	keepOnDataNode(o.Pod, workload)
	if !options.Idle {
		o.freshAnonymousVolumes(parts)
	}
	if err := errors.Join(o.override(), o.addMounts(), o.copySecrets(parts), o.copyPolicy(parts, policies)); err != nil {
		return nil, err
	}
	ownEntry, ownArgs := commandLine(workload.Pod.Spec.Containers[0], options.Image)
	entry, args := commandLine(o.Pod.Spec.Containers[0], options.Image)
	if !slices.Equal(entry, ownEntry) {
		args = slices.Concat(entry, args)
		ownArgs = slices.Concat(ownEntry, ownArgs)
	}
	switch {
	case workload.Kind == kindJob, isBareShell(args), isBareShell(slices.Concat(entry, args)):
	case slices.Equal(args, ownArgs) && workload.Replicas <= 1:
		o.Pod.Annotations[composepod.OwnCommandAnnotation] = "true"
	case mayBeServer(args, ownArgs):
		o.noteRival(pods)
	}
	return o, o.placeBeside(pods)
}

// commandLine returns the entrypoint and the command that a container runs.
func commandLine(container corev1.Container, image Image) (entrypoint, command []string) {
	switch {
	case len(container.Command) > 0:
		return container.Command, container.Args
	case len(container.Args) > 0:
		return literal(image.Entrypoint), container.Args
	}
	return literal(image.Entrypoint), literal(image.Cmd)
}

// isBareShell reports whether a command is a shell that has no script, and so runs only its standard input.
func isBareShell(command []string) bool {
	return len(command) > 0 && slices.Contains([]string{"sh", "ash", "bash", "dash", "zsh"}, path.Base(command[0])) &&
		!slices.ContainsFunc(command[1:], func(word string) bool { return !strings.HasPrefix(word, "-") })
}

// mayBeServer reports whether a command is the service's program with other options. The entrypoints of many images add that program before
// a leading option. Only the user knows whether the options start a server.
func mayBeServer(command, own []string) bool {
	switch {
	case len(command) == 0:
		return false
	case strings.HasPrefix(command[0], "-"):
		return true
	case len(own) == 0 || path.Base(command[0]) != path.Base(own[0]) || isBareShell(own[:1]):
		return false
	}
	return len(command) == 1 || strings.HasPrefix(command[1], "-") || slices.Equal(command, own)
}

func (o *OneOff) noteRival(pods []corev1.Pod) {
	for i := range pods {
		pod := &pods[i]
		if placement.Active(pod) && !annotations.HasExited(pod) && composepod.Server(pod) == o.options.Service &&
			writers.Overlap(writers.Of(&pod.Spec), writers.Of(&o.Pod.Spec)) {
			o.Warnings = append(o.Warnings,
				warning.Surprise.Textf("pod %s runs the same program on %s; if this command starts a second server, stop %s first",
					pod.Name, writers.Of(&pod.Spec)[0], o.options.Service))
			return
		}
	}
}

// detach removes what makes a pod a replica. Without the hostname, the service's name leads to the service.
func (o *OneOff) detach() {
	pod := o.Pod
	pod.Name = cmp.Or(o.options.Name, o.options.Service+"-run-"+o.options.ID)
	delete(pod.Labels, ServiceLabel)
	pod.Labels[composepod.OneOffLabel] = o.options.Service
	pod.Labels[oneOffIDLabel] = o.options.ID
	if pod.Annotations == nil {
		pod.Annotations = map[string]string{}
	}
	delete(pod.Annotations, annotations.OnExit)
	delete(pod.Annotations, annotations.OnCrash)
	delete(pod.Annotations, annotations.MaxRestarts)
	delete(pod.Spec.NodeSelector, releaseapi.StoppedAnnotation)
	delete(pod.Annotations, annotations.ReadyPort)
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
	pod.Spec.SchedulingGates = nil
	pod.Spec.Hostname = ""
	pod.Spec.HostnameOverride = nil
	if pod.Spec.Affinity != nil {
		pod.Spec.Affinity.PodAntiAffinity = nil
	}
	container := &pod.Spec.Containers[0]
	container.Ports = nil
	container.StartupProbe = nil
	container.ReadinessProbe = nil
	container.Stdin = o.options.Stdin
	container.StdinOnce = o.options.Stdin
	container.TTY = o.options.TTY
}

// freshAnonymousVolumes gives the pod its own anonymous volumes, as Docker does.
func (o *OneOff) freshAnonymousVolumes(parts []Part) {
	for i, volume := range o.Pod.Spec.Volumes {
		if claim := volume.PersistentVolumeClaim; claim != nil && slices.ContainsFunc(parts, func(p Part) bool {
			return p.id() == idOf(kindClaim, claim.ClaimName) && strings.HasPrefix(p.Annotations[SourceAnnotation], "service ")
		}) {
			o.Pod.Spec.Volumes[i].VolumeSource = emptyDir
		}
	}
}

func (o *OneOff) override() error {
	options, container := o.options, &o.Pod.Spec.Containers[0]
	switch {
	case options.Idle:
		container.Command = []string{podexec.Idle}
		container.Args = nil
	case options.Entrypoint == nil && options.Command == nil:
	case options.Entrypoint == nil && o.Pod.Annotations[noEntrypointAnnotation] == "":
		container.Args = literal(options.Command)
	case len(options.Entrypoint)+len(options.Command) == 0:
		return errors.New("the entrypoint is empty, and there is no command")
	default:
		container.Command = literal(slices.Concat(options.Entrypoint, options.Command))
		container.Args = nil
	}
	container.WorkingDir = cmp.Or(options.Dir, container.WorkingDir)
	if container.SecurityContext == nil {
		container.SecurityContext = &corev1.SecurityContext{}
	}
	security := container.SecurityContext
	if len(options.CapAdd)+len(options.CapDrop) > 0 {
		own := cmp.Or(security.Capabilities, &corev1.Capabilities{})
		merge := func(list []corev1.Capability, more, less []string) []corev1.Capability {
			list = slices.DeleteFunc(list, func(c corev1.Capability) bool { return slices.Contains(capabilities(less), c) })
			return append(list, capabilities(more)...)
		}
		security.Capabilities = &corev1.Capabilities{
			Add: merge(own.Add, options.CapAdd, options.CapDrop), Drop: merge(own.Drop, options.CapDrop, options.CapAdd),
		}
	}
	maps.Copy(o.Pod.Annotations, options.Labels)
	if options.User == "" {
		return nil
	}
	security.RunAsUser = nil
	security.RunAsGroup = nil
	delete(o.Pod.Annotations, annotations.User)
	c, s := &converter{}, &service{pod: corev1.PodTemplateSpec{ObjectMeta: o.Pod.ObjectMeta}}
	s.User = options.User
	c.convertUser(s, security)
	if c.result.Err() != nil {
		return fmt.Errorf("--user %q: write USER or USER:GROUP", options.User)
	}
	return nil
}

func (o *OneOff) meta() metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: fmt.Sprintf("%s%s-%d", releaseapi.OneOffPrefix, o.options.ID, len(o.Secrets)+len(o.Policies))}
}

func (o *OneOff) copySecrets(parts []Part) error {
	copies := map[string]string{}
	for _, name := range secretNames(&o.Pod.Spec) {
		i := slices.IndexFunc(parts, func(p Part) bool { return p.id() == idOf(kindSecret, *name) })
		if i < 0 { // an external one
			continue
		}
		if copies[*name] == "" {
			secret := &corev1.Secret{}
			if err := json.Unmarshal(parts[i].Object, secret); err != nil {
				return err
			}
			secret.ObjectMeta = o.meta()
			copies[*name] = secret.Name
			o.Secrets = append(o.Secrets, secret)
		}
		*name = copies[*name]
	}
	if len(o.options.Env) == 0 {
		return nil
	}
	container := &o.Pod.Spec.Containers[0]
	secret := &corev1.Secret{ObjectMeta: o.meta(), Immutable: new(true), Data: map[string][]byte{}}
	for i, name := range sortedKeys(o.options.Env) {
		from := &corev1.SecretKeySelector{LocalObjectReference: corev1.LocalObjectReference{Name: secret.Name}, Key: fmt.Sprint(i)}
		secret.Data[from.Key] = []byte(o.options.Env[name])
		container.Env = slices.DeleteFunc(container.Env, func(env corev1.EnvVar) bool { return env.Name == name })
		container.Env = append(container.Env, corev1.EnvVar{Name: name, ValueFrom: &corev1.EnvVarSource{SecretKeyRef: from}})
	}
	o.Secrets = append(o.Secrets, secret)
	return nil
}

// copyPolicy isolates the pod as its service is, and lets it reach the service's neighbours. Only neighbours that have a policy get another: the
// first policy of a pod would cut it off from all others.
func (o *OneOff) copyPolicy(parts []Part, existing []networkingv1.NetworkPolicy) error {
	i := slices.IndexFunc(parts, func(p Part) bool { return p.Kind == kindPolicy && p.Service == o.options.Service })
	if i < 0 {
		return nil
	}
	own := &networkingv1.NetworkPolicy{}
	if err := json.Unmarshal(parts[i].Object, own); err != nil {
		return err
	}
	selector := metav1.LabelSelector{MatchLabels: map[string]string{oneOffIDLabel: o.options.ID}}
	own.ObjectMeta = o.meta()
	own.Spec.PodSelector = selector
	o.Policies = append(o.Policies, own)
	if len(own.Spec.Ingress) == 0 || len(own.Spec.Ingress[0].From) == 0 {
		return nil
	}
	neighbours := own.Spec.Ingress[0].From[0].PodSelector.DeepCopy()
	names := &neighbours.MatchExpressions[0].Values
	*names = slices.DeleteFunc(*names, func(name string) bool {
		return !slices.ContainsFunc(existing, func(p networkingv1.NetworkPolicy) bool {
			return p.Labels[ProjectLabel] == o.Pod.Labels[ProjectLabel] && p.Labels[ServiceLabel] == name
		})
	})
	if len(*names) > 0 {
		o.Policies = append(o.Policies, &networkingv1.NetworkPolicy{ObjectMeta: o.meta(), Spec: networkingv1.NetworkPolicySpec{
			PodSelector: *neighbours, PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
			Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{PodSelector: &selector}}}},
		}})
	}
	return nil
}

// placeBeside ties the pod to the node on which its claims are in use. It refuses a second server on a volume.
func (o *OneOff) placeBeside(pods []corev1.Pod) error {
	for i := range pods {
		if pod := &pods[i]; placement.Active(pod) && !annotations.HasExited(pod) && composepod.Conflict(o.Pod, pod) {
			return fmt.Errorf("this would run a second %s on %s, beside pod %s: give another command, or stop the service first",
				o.options.Service, writers.Of(&o.Pod.Spec)[0], pod.Name)
		}
	}
	for i := range pods {
		if pod := &pods[i]; placement.Active(pod) && pod.Spec.NodeName != "" && sharesClaim(&pod.Spec, &o.Pod.Spec) {
			s := &service{pod: corev1.PodTemplateSpec{Spec: o.Pod.Spec}}
			s.requireNodes(corev1.LabelHostname, corev1.NodeSelectorOpIn, pod.Spec.NodeName)
			o.Pod.Spec.Affinity = s.affinity()
			o.Pod.Spec.Affinity.PodAffinity = nil
			o.noteRemoteUsers(pods, pod.Spec.NodeName)
			break
		}
	}
	return nil
}

// noteRemoteUsers names the services that have a claim of the pod on another node. That is no error: some volumes can be on several nodes.
func (o *OneOff) noteRemoteUsers(pods []corev1.Pod, node string) {
	for i := range pods {
		pod, service := &pods[i], pods[i].Labels[ServiceLabel]
		if service != "" && placement.Active(pod) && pod.Spec.NodeName != "" && pod.Spec.NodeName != node && sharesClaim(&pod.Spec, &o.Pod.Spec) {
			o.Warnings = append(o.Warnings, warning.Unavailable.Textf("the command runs on node %s, and %s uses one of its volumes on node %s: "+
				"if the command does not start, run `peer stop %[2]s`", node, service, pod.Spec.NodeName))
		}
	}
}

func sharesClaim(a, b *corev1.PodSpec) bool {
	return slices.ContainsFunc(a.Volumes, func(x corev1.Volume) bool {
		return x.PersistentVolumeClaim != nil && slices.ContainsFunc(b.Volumes, func(y corev1.Volume) bool {
			return y.PersistentVolumeClaim != nil && y.PersistentVolumeClaim.ClaimName == x.PersistentVolumeClaim.ClaimName
		})
	})
}

// CheckOneOffs refuses to start a service while a one-off pod runs in its place. The node would only let the service's pod wait.
func CheckOneOffs(pods []corev1.Pod, service string, spec *corev1.PodSpec) error {
	replica := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{ServiceLabel: service}}, Spec: *spec}
	for i := range pods {
		if pod := &pods[i]; placement.Active(pod) && composepod.Conflict(replica, pod) {
			return fmt.Errorf("the one-off pod %s runs %s on the same volume, so the service was not started: end it with "+
				"`peer delete pod -n %s %[1]s`", pod.Name, service, pod.Namespace)
		}
	}
	return nil
}
