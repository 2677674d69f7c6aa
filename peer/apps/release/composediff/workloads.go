package composediff

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/delivery"
	"shoal/internal/rules/hostdata"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

// The keys that get more than "KEY changed".
const (
	keyImage       = "image"
	keyEnvironment = "environment"
	keyVolumes     = "volumes"
	keyReplicas    = "replicas"
	keyDependsOn   = "depends_on"
	keyFollowData  = "x-shoal.follow_data"
	// keyStrategy is no key of Compose: the mounts and x-shoal.rolling decide it too.
	keyStrategy = "the update order"
	// keyOverlap and keyDataNode are no keys of Compose: the conversion derives them.
	keyOverlap  = "the overlap of pods"
	keyDataNode = "the node"
	// keyStopped is no key of Compose: `peer stop` sets the field.
	keyStopped = "stopped"
	// keyDelivery is for the records of file delivery, which change along with the files.
	keyDelivery = "delivery"
)

// Where the fields of a workload are.
const (
	inPod            = "spec.template.spec."
	inContainer      = inPod + "containers[]."
	inPodAnnotations = "spec.template.metadata.annotations."
	inAnnotations    = "metadata.annotations."
)

// keys name the Compose key that a field comes from, by the start of the field's path. The longest match wins.
var keys = map[string]string{
	inContainer + "image": keyImage, inContainer + "imagePullPolicy": "pull_policy", inContainer + "env": keyEnvironment,
	inContainer + "command": "entrypoint", inContainer + "args": "command", inContainer + "workingDir": "working_dir",
	inContainer + "readinessProbe": "healthcheck", inContainer + "startupProbe": "healthcheck", inContainer + "resources": "resources",
	inContainer + "ports": "ports", inContainer + "tty": "tty", inContainer + "stdin": "stdin_open", inContainer + "volumeMounts": keyVolumes,
	inContainer + "securityContext": "security_opt", inContainer + "securityContext.runAs": "user",
	inContainer + "securityContext.privileged": "privileged", inContainer + "securityContext.readOnlyRootFilesystem": "read_only",
	inContainer + "securityContext.capabilities.add": "cap_add", inContainer + "securityContext.capabilities.drop": "cap_drop",

	inPod + "volumes": keyVolumes, inPod + "affinity": "placement", inPod + "tolerations": "placement", inPod + "nodeSelector": "placement",
	inPod + "topologySpreadConstraints": "placement", inPod + "nodeSelector." + releaseapi.StoppedAnnotation: keyStopped,
	inPod + "hostAliases": "extra_hosts", inPod + "hostname": "hostname", inPod + "dns": "dns", inPod + "hostNetwork": "network_mode",
	inPod + "hostIPC": "ipc", inPod + "hostPID": "pid", inPod + "runtimeClassName": "runtime", inPod + "imagePullSecrets": "the registry login",
	inPod + "securityContext.sysctls": "sysctls", inPod + "securityContext.supplementalGroups": "group_add",
	inPod + "terminationGracePeriodSeconds": "stop_grace_period", inPod + "schedulingGates": keyDependsOn,

	inPodAnnotations: "labels", inPodAnnotations + "shoal.io/": "", inPodAnnotations + ownPrefix: "the conversion",
	inPodAnnotations + ownPrefix + "copies": keyVolumes, inPodAnnotations + annotations.Sync: keyVolumes,
	inPodAnnotations + annotations.Seed: keyVolumes, inPodAnnotations + annotations.OnExit: "restart", inPodAnnotations + annotations.User: "user",
	inPodAnnotations + ownPrefix + "sync-order": keyDelivery, inPodAnnotations + ownPrefix + "writers": keyDelivery,
	inPodAnnotations + annotations.MaxRestarts: "restart",
	inPodAnnotations + annotations.OnCrash:     "restart", inPodAnnotations + annotations.StopSignal: "stop_signal",
	inPodAnnotations + annotations.Ulimits: "ulimits", inPodAnnotations + ownPrefix + "no-entrypoint": "entrypoint",
	inPodAnnotations + annotations.ReadyPort: "healthcheck", inPodAnnotations + annotations.NetSysctls: "sysctls",
	inPodAnnotations + composepod.SpreadAnnotation: keyFollowData,

	inAnnotations + composepod.StartPeriodAnnotation: "healthcheck.start_period",

	inAnnotations + annotations.After: keyDependsOn, inAnnotations + releaseapi.StoppedAnnotation: keyStopped,
	inAnnotations + releaseapi.ReplicasAnnotation: keyStopped, inAnnotations + releaseHash: "the conversion",
	inAnnotations + ownPrefix + "inherited":      "the record of what the stage inherits",
	inAnnotations + composepod.OverlapAnnotation: keyOverlap, inAnnotations + hostdata.ComposeNode: keyDataNode,
	"spec.replicas": keyReplicas, "spec.strategy": keyStrategy, "spec.updateStrategy": keyStrategy,
	"spec.minReadySeconds": "deploy.update_config", "spec.progressDeadlineSeconds": "the timeout",
	"spec.schedule": "the schedule", "spec.timeZone": "the time zone", "spec.suspend": keyStopped, "spec.backoffLimit": "restart",
}

var containerName = regexp.MustCompile(`containers\[[^]]*]`)

// keyOf returns the Compose key of a field. A field that has none stands for itself, so that no change is left out.
func keyOf(field string) string {
	general := containerName.ReplaceAllLiteralString(strings.TrimPrefix(field, "spec.jobTemplate."), "containers[]")
	for end := len(general); end > 0; end-- {
		if key, known := keys[general[:end]]; known && key != "" {
			return key
		} else if known {
			break
		}
	}
	return field
}

// workloadLines describe a new or an updated workload.
func (c comparison) workloadLines(change releaseapi.Change, after manifest.Object) (lines []string) {
	before, existed := c.before.services[serviceOf(after)]
	fields := change.Fields
	switch {
	case after.Kind() == manifest.Job && change.Action != releaseapi.Update && existed:
		lines = []string{"runs again"}
		fields = slices.DeleteFunc(manifest.Compare(before.Unstructured, after.Unstructured).Fields, func(field string) bool {
			return !strings.HasPrefix(field, "spec.template.")
		})
	case !existed: // an update takes over a workload that the release did not have
		before = after
	}
	var changed []string
	for _, field := range fields {
		if key := keyOf(field); !slices.Contains(changed, key) {
			changed = append(changed, key)
		}
	}
	if len(changed) > 1 {
		changed = slices.DeleteFunc(changed, func(key string) bool { return key == keyDelivery })
	}
	for _, key := range changed {
		details := c.keyLines(key, before, after)
		if key == keyDependsOn {
			details = c.dependencyLines(before, after, startsAnew(before, fields))
		}
		if len(details) == 0 { // also if the manifests are equal, and somebody has edited the workload
			details = []string{key + " changed"}
		}
		lines = append(lines, details...)
	}
	return lines
}

var longDigest = regexp.MustCompile(`@sha256:(.{8}).*`)

// keyLines say how a key changed, if the manifests tell more than that it did.
func (c comparison) keyLines(key string, before, after manifest.Object) []string {
	switch was, is := manifest.Replicas(before), manifest.Replicas(after); {
	case key == keyStopped && after.GetAnnotations()[releaseapi.StoppedAnnotation] != "":
		return []string{"is deployed, but stopped"}
	case key == keyStopped:
		return []string{"is no longer stopped"}
	case key == keyOverlap && after.GetAnnotations()[composepod.OverlapAnnotation] != "":
		return []string{"updates now stop the old pod first, unless it listens on a port"}
	case key == keyDataNode && after.GetAnnotations()[hostdata.ComposeNode] != "":
		return []string{"stays on the node " + after.GetAnnotations()[hostdata.ComposeNode] + ", which has its files"}
	case key == keyDelivery:
		return []string{"local files are delivered again"}
	case key == keyImage:
		return []string{"the image is now " + longDigest.ReplaceAllString(containerOf(after).Image, "@$1")}
	case key == keyReplicas && was != is:
		return []string{fmt.Sprintf("scales from %d to %d", was, is)}
	case key == keyReplicas:
		return []string{fmt.Sprintf("scales back to %d", is)}
	case key == keyVolumes:
		return compareMounts(c.before.mounts(before), c.after.mounts(after))
	case key == keyEnvironment:
		return c.environmentLines(before, after)
	case key == keyFollowData:
		spreads := after.Text(delivery.TemplatePath(after.GetKind(), "metadata", "annotations", composepod.SpreadAnnotation)...) != ""
		return []string{choose(spreads, "no longer follows", "now follows") + " the project's data"}
	case key == keyStrategy && before.Text("spec", "strategy", "type") != after.Text("spec", "strategy", "type"):
		recreates := after.Text("spec", "strategy", "type") == string(appsv1.RecreateDeploymentStrategyType)
		return []string{choose(recreates, "updates now stop the old pods first", "updates now roll")}
	}
	return nil
}

// startsAnew reports whether a workload gets pods that wait for their dependencies: those of a new template, or the first after a stop.
func startsAnew(before manifest.Object, fields []string) bool {
	return manifest.Replicas(before) == 0 || slices.ContainsFunc(fields, func(field string) bool {
		return strings.HasPrefix(field, "spec.template.") || keyOf(field) == keyStopped
	})
}

// dependencyLines name the Jobs that run again before a workload, if their new names are the only change of its dependencies.
func (c comparison) dependencyLines(before, after manifest.Object, waits bool) (lines []string) {
	was, _ := annotations.Dependencies(before.GetAnnotations()) // an invalid entry counts as a change
	is, _ := annotations.Dependencies(after.GetAnnotations())
	if len(was) != len(is) {
		return nil
	}
	for i, dependency := range is {
		if dependency == was[i] {
			continue
		}
		service := c.after.serviceOfJob(dependency.Name)
		sameService := service != "" && service == c.before.serviceOfJob(was[i].Name)
		dependency.Name = was[i].Name
		if !sameService || dependency != was[i] || dependency.Kind != annotations.Job {
			return nil
		}
		lines = append(lines, choose(waits, "its new pods wait for", "its pods keep running during")+" the next run of "+service)
	}
	return lines
}

// serviceOfJob returns "" if the revision has no such Job.
func (r revision) serviceOfJob(name string) string {
	job, found := r.objects[manifest.Key{GroupKind: manifest.Job, Name: name}]
	if !found {
		return ""
	}
	return serviceOf(job)
}

func containerOf(workload manifest.Object) corev1.Container {
	if containers := manifest.PodSpec(workload).Containers; len(containers) > 0 {
		return containers[0]
	}
	return corev1.Container{}
}

func (c comparison) environmentLines(before, after manifest.Object) []string {
	was, knownBefore := c.before.environment(before)
	is, knownAfter := c.after.environment(after)
	if !knownBefore || !knownAfter {
		return nil
	}
	added, changed, removed := compareMaps(was, is, bytes.Equal)
	var parts []string
	for _, group := range []struct {
		verb  string
		names []string
	}{{"adds", added}, {"changes", changed}, {"removes", removed}} {
		if len(group.names) > 0 {
			parts = append(parts, group.verb+" "+strings.Join(group.names, ", "))
		}
	}
	if len(parts) == 0 {
		return nil
	}
	return []string{keyEnvironment + ": " + strings.Join(parts, "; ")}
}

// environment returns the variables of a workload. They are unknown if one of their Secrets is not readable.
func (r revision) environment(workload manifest.Object) (variables map[string][]byte, known bool) {
	known = true
	read := func(name string) map[string][]byte {
		secret, found := r.objects[manifest.Key{GroupKind: manifest.Secret, Name: name}]
		if known = known && found && r.readable(secret); !known {
			return nil
		}
		return typed[corev1.Secret](secret).Data
	}
	variables = map[string][]byte{}
	container := containerOf(workload)
	for _, from := range container.EnvFrom {
		if from.SecretRef != nil {
			maps.Copy(variables, read(from.SecretRef.Name))
		}
	}
	for _, variable := range container.Env {
		variables[variable.Name] = []byte(variable.Value)
		if from := variable.ValueFrom; from != nil && from.SecretKeyRef != nil {
			variables[variable.Name] = read(from.SecretKeyRef.Name)[from.SecretKeyRef.Key]
		}
	}
	return variables, known
}

// compareMaps returns the sorted keys that differ.
func compareMaps[M ~map[string]V, V any](before, after M, equal func(a, b V) bool) (added, changed, removed []string) {
	for _, key := range slices.Sorted(maps.Keys(after)) {
		if old, had := before[key]; !had {
			added = append(added, key)
		} else if !equal(old, after[key]) {
			changed = append(changed, key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(before)) {
		if _, has := after[key]; !has {
			removed = append(removed, key)
		}
	}
	return added, changed, removed
}
