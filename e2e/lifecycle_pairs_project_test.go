package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The kinds of services.
const (
	kindSingle    = "single"
	kindReplicas  = "replicas"
	kindOneShot   = "one-shot"
	kindScheduled = "scheduled"
	kindOneOff    = "one-off"
)

// The kinds of mounts.
const (
	mountLocal      = "local"
	mountReplicated = "replicated"
	mountShared     = "shared"
	mountDelivered  = "delivered"
	mountAnonymous  = "anonymous"
	mountReadOnly   = "read-only"
)

// pairMount is one mount of a service, at /VOLUME.
type pairMount struct{ kind, volume string }

func (m pairMount) target() string { return "/" + m.volume }

// String returns the mount as the Compose file has it.
func (m pairMount) String() string {
	switch m.kind {
	case mountDelivered:
		return "./" + m.volume + ":" + m.target()
	case mountAnonymous:
		return m.target()
	case mountReadOnly:
		return m.volume + ":" + m.target() + ":ro"
	}
	return m.volume + ":" + m.target()
}

// pairService is a service of the Compose file, or the one-off command of the service that its name begins with.
type pairService struct {
	name, kind string
	mounts     []pairMount
}

const oneOffSuffix = "-one-off"

// pairServices are three groups, because one mount can hide the faults of another: a local claim keeps its services from moving, and any
// ReadWriteOnce claim keeps two pods of a service on one node.
var pairServices = func() []pairService {
	// These can move. No running pod mounts the volume of the Jobs.
	files := pairMount{mountDelivered, "files"}
	db := []pairMount{{mountReplicated, "rows"}, {mountReadOnly, "uploads"}, files}
	web := []pairMount{{mountReplicated, "uploads"}, {mountReadOnly, "rows"}, files}
	dump := []pairMount{{mountReplicated, "dumps"}, {mountReadOnly, "rows"}, files}
	// These are tied to a node.
	tied := []pairMount{{mountLocal, "spool"}, {mountAnonymous, "cache"}, {mountShared, "media"}}
	return []pairService{
		{"db", kindSingle, db},
		{"web", kindReplicas, web},
		{"seed", kindOneShot, dump},
		{"dump", kindScheduled, dump},
		{"db" + oneOffSuffix, kindOneOff, db},

		{"queue", kindSingle, tied},
		{"worker", kindReplicas, tied},
		{"setup", kindOneShot, tied},
		{"sweep", kindScheduled, []pairMount{tied[0], {mountAnonymous, "swept"}, tied[2]}},
		{"queue" + oneOffSuffix, kindOneOff, tied},

		{"nas", kindSingle, []pairMount{{mountShared, "share"}}},
	}
}()

func pairServicesOf(kinds ...string) []pairService {
	return slices.DeleteFunc(slices.Clone(pairServices), func(s pairService) bool { return !slices.Contains(kinds, s.kind) })
}

func (s pairService) replicas() int {
	if s.kind == kindReplicas {
		return 2
	}
	return 1
}

// isTemporary reports whether each pod has a volume of its own for a mount. TestMounts follows those of replicas from pod to pod.
func (s pairService) isTemporary(m pairMount) bool {
	return m.kind == mountAnonymous && s.kind != kindSingle && s.kind != kindScheduled
}

// arguments are those of e2e/testdata/e2e.
func (s pairService) arguments(address string) []string {
	arguments := []string{"report", address, s.name}
	for _, m := range s.mounts {
		arguments = append(arguments, m.target())
	}
	return arguments
}

// pairsComposeFile returns the project. Its services report to address, and crash if that is empty.
func pairsComposeFile(address string, version int) string {
	var text strings.Builder
	text.WriteString("x-shoal: {volumes: {size: 32Mi}}\nservices:\n")
	for _, s := range pairServicesOf(kindSingle, kindReplicas, kindOneShot, kindScheduled) {
		command := s.arguments(address)
		if address == "" {
			command = []string{crashingImage}
		}
		var mounts, keys []string
		for _, m := range s.mounts {
			mounts = append(mounts, m.String())
			if m.kind == mountDelivered && s.kind == kindReplicas {
				keys = append(keys, "sync: ["+m.target()+"]")
			}
		}
		server := ""
		switch s.kind {
		case kindOneShot:
			keys = append(keys, "job: true")
		case kindScheduled:
			keys = append(keys, `schedule: "0 0 29 2 *"`) // the test starts the runs
		default:
			server = fmt.Sprintf(", restart: always, deploy: {replicas: %d, update_config: {monitor: 1s, parallelism: 0}}", s.replicas())
		}
		fmt.Fprintf(&text, "  %s: {image: %q, pull_policy: never, command: [\"%s\"], environment: {VERSION: %d},\n", s.name, testImage,
			strings.Join(command, `", "`), version)
		fmt.Fprintf(&text, "    volumes: [\"%s\"], x-shoal: {%s}%s}\n", strings.Join(mounts, `", "`), strings.Join(keys, ", "), server)
	}
	text.WriteString("volumes:\n")
	for kind, settings := range map[string]string{
		mountLocal: "x-shoal: {class: local}", mountReplicated: "x-shoal: {class: replicated}", mountShared: "external: true",
	} {
		for _, volume := range pairVolumes(kind) {
			fmt.Fprintf(&text, "  %s: {%s}\n", volume, settings)
		}
	}
	return text.String()
}

// pairVolumes returns the volumes of some kinds of mounts.
func pairVolumes(kinds ...string) (volumes []string) {
	for _, s := range pairServices {
		for _, m := range s.mounts {
			if slices.Contains(kinds, m.kind) && !slices.Contains(volumes, m.volume) {
				volumes = append(volumes, m.volume)
			}
		}
	}
	return volumes
}

// TestLifecycleCoversEveryPair needs no lab. Each operation acts on the whole project, and the check after it needs all mounts of each
// service. So it is enough that the project has each pair of a service and a mount, and that each operation is performed.
func TestLifecycleCoversEveryPair(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{kindSingle, kindReplicas, kindOneShot, kindScheduled, kindOneOff} {
		for _, mount := range []string{mountLocal, mountReplicated, mountShared, mountDelivered, mountAnonymous, mountReadOnly} {
			if !slices.ContainsFunc(pairServicesOf(kind), func(s pairService) bool {
				return slices.ContainsFunc(s.mounts, func(m pairMount) bool { return m.kind == mount })
			}) {
				t.Errorf("no service of the kind %s has a mount of the kind %s", kind, mount)
			}
		}
	}
	for _, name := range []string{
		"update", "failed update", "stop and start", "backup", "restore", "export", "migration", "reboot", "removal", "power loss", "down",
	} {
		if !slices.ContainsFunc(pairOperations, func(o pairOperation) bool { return o.name == name }) {
			t.Errorf("there is no operation %q", name)
		}
	}
	for _, oneOff := range pairServicesOf(kindOneOff) {
		if !slices.ContainsFunc(pairServices, func(s pairService) bool {
			return s.name+oneOffSuffix == oneOff.name && slices.Equal(s.mounts, oneOff.mounts)
		}) {
			t.Errorf("%s lacks a service with the same mounts", oneOff.name)
		}
	}
}
