package pods_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/runtime/engine"
	"shoal/runtime/pods"
	"shoal/runtime/pods/podstest"
)

// directories gives each volume a real directory.
type directories struct {
	*podstest.Volumes
	root string
	full atomic.Bool
}

func (d *directories) Mounts(_ context.Context, _ *corev1.Pod, c *corev1.Container, _ []engine.EnvVar) ([]engine.Mount, []engine.Device, error) {
	var mounts []engine.Mount
	for _, m := range c.VolumeMounts {
		dir := filepath.Join(d.root, m.Name, m.SubPath)
		if d.full.Load() && m.SubPath != "" {
			return nil, nil, syscall.ENOSPC
		}
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, nil, err
		}
		mounts = append(mounts, engine.Mount{HostPath: dir, ContainerPath: m.MountPath, ReadOnly: m.ReadOnly})
	}
	return mounts, nil, nil
}

// volumeRig runs an image that declares /var/lib/db/data. Each container crashes after a minute.
type volumeRig struct {
	*rig
	disks *directories
	last  atomic.Pointer[engine.ContainerSpec]
}

const declared = "/var/lib/db/data"

func newVolumeRig(r *rig) *volumeRig {
	v := &volumeRig{rig: r, disks: &directories{Volumes: r.volumes, root: filepath.Join(r.dir, "disks")}}
	r.engine.Declared = []string{"/scratch", declared + "/"}
	r.engine.Program = func(spec engine.ContainerSpec) podstest.Program {
		v.last.Store(&spec)
		return podstest.Program{RunFor: time.Minute, ExitCode: 1}
	}
	r.configure = func(c *pods.Config) { c.Volumes = v.disks }
	return v
}

// mount returns the last container's mount at a path.
func (v *volumeRig) mount(target string) engine.Mount {
	mounts := v.last.Load().Mounts
	if i := slices.IndexFunc(mounts, func(m engine.Mount) bool { return m.ContainerPath == target }); i >= 0 {
		return mounts[i]
	}
	return engine.Mount{}
}

func (v *volumeRig) write(dir, text string) {
	v.t.Helper()
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "rows"), []byte(text), 0o644)); err != nil {
		v.t.Fatal(err)
	}
}

func (v *volumeRig) wantRows(dir, want string) {
	v.t.Helper()
	if text, err := os.ReadFile(filepath.Join(dir, "rows")); string(text) != want {
		v.t.Errorf("%s has the rows %q (%v), want %q", dir, text, err, want)
	}
}

// restart waits for the next attempt of the container.
func (v *volumeRig) restart() {
	for attempt := v.last.Load().Attempt; v.last.Load().Attempt == attempt; {
		after(time.Second)
	}
	after(time.Second)
}

var claim = corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}

func mounting(source corev1.VolumeSource, mount corev1.VolumeMount) func(*corev1.Pod) {
	return func(pod *corev1.Pod) {
		mount.Name = "db"
		pod.Spec.Volumes = []corev1.Volume{{Name: "db", VolumeSource: source}}
		pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{mount}
	}
}

// The claim stayed empty in https://github.com/docker-library/postgres/issues/1163
func TestImageVolumeHidesNoWritableMount(t *testing.T) {
	const own, none = "own", ""
	above := corev1.VolumeMount{MountPath: "/var/lib/db/"}
	memory := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
	for name, c := range map[string]struct {
		source           corev1.VolumeSource
		mount            corev1.VolumeMount
		annotation, want string
	}{
		"a claim":           {claim, above, "", "db/data"},
		"a subPath":         {claim, corev1.VolumeMount{MountPath: "/var/lib", SubPath: "a"}, "", "db/a/db/data"},
		"an emptyDir":       {memory, above, "", "db/data"},
		"a seeded claim":    {claim, above, annotations.Seed, none},
		"a host path":       {corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}, above, "", none},
		"a tmpfs":           {memory, above, annotations.Tmpfs, own},
		"a read-only claim": {claim, corev1.VolumeMount{MountPath: "/var/lib/db", ReadOnly: true}, "", own},
		"a ConfigMap":       {corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{}}, above, "", own},
		"a similar name":    {claim, corev1.VolumeMount{MountPath: "/var/lib/d"}, "", own},
	} {
		bubble(t, func(t *testing.T, r *rig) {
			v, pod := newVolumeRig(r), newPod("db", mounting(c.source, c.mount))
			pod.Annotations = map[string]string{c.annotation: "db"}
			r.start(pod)
			after(time.Second)
			mount := v.mount(declared)
			got, _ := filepath.Rel(v.disks.root, mount.HostPath) // "" without a mount
			if got != "" && !filepath.IsLocal(got) {
				got = own
			}
			if got != c.want || mount.Seed != (c.want != none) {
				t.Errorf("%s: the VOLUME is %+v, want %q", name, mount, c.want)
			}
		})
	}
}

func TestImageVolumeLastsAsLongAsItsPod(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		v, pod := newVolumeRig(r), newPod("db")
		r.start(pod)
		after(time.Second)
		v.write(v.mount(declared).HostPath, "1000")
		v.restart()
		v.wantRows(v.mount(declared).HostPath, "1000")
		r.stop()
		r.engine.Declared = []string{"/a", "/b", declared} // the tag has moved
		r.start(pod)
		v.restart()
		v.wantRows(v.mount(declared).HostPath, "1000")
		r.agent.Upsert(deleting(pod, 1))
		after(time.Minute)
		r.agent.Set(nil)
		after(time.Minute)
		v.wantRows(v.mount(declared).HostPath, "")
	})
}

// The containers of 0.7 run on during the upgrade.
func TestFilesThatHidAClaimAreKept(t *testing.T) {
	// start leaves a running container, with the directories that 0.7 would have given it.
	start := func(r *rig) (v *volumeRig, pod *corev1.Pod, inClaim string) {
		v, pod = newVolumeRig(r), newPod("db", mounting(claim, corev1.VolumeMount{MountPath: "/var/lib/db"}))
		r.start(pod)
		after(time.Second)
		dir := filepath.Join(r.dir, "agent/pods", string(pod.UID), "containers/main")
		if err := os.RemoveAll(filepath.Join(dir, "image-volumes")); err != nil {
			r.t.Fatal(err)
		}
		v.write(filepath.Join(dir, "volumes/0/0"), "scratch")
		v.write(filepath.Join(dir, "volumes/0/1"), "live")
		return v, pod, filepath.Join(v.disks.root, "db/data")
	}
	t.Run("the container restarts", func(t *testing.T) {
		bubble(t, func(t *testing.T, r *rig) {
			v, _, inClaim := start(r)
			v.restart()
			v.wantRows(inClaim, "live")
			v.wantRows(v.mount("/scratch").HostPath, "scratch")
			if dir := v.mount(declared).HostPath; dir != inClaim || r.cluster.eventCount("VolumeMoved") != 1 {
				t.Errorf("the container has %s, after the events %q", dir, r.cluster.events)
			}
		})
	})
	t.Run("the pod is deleted while the peer is down", func(t *testing.T) {
		bubble(t, func(t *testing.T, r *rig) {
			v, pod, inClaim := start(r)
			r.stop()
			r.start(deleting(pod, 1))
			after(time.Minute)
			v.wantRows(inClaim, "live")
			if !r.cluster.isDeleted(pod) {
				t.Error("the pod stays")
			}
		})
	})
	t.Run("the claim has other files", func(t *testing.T) {
		bubble(t, func(t *testing.T, r *rig) {
			v, pod, inClaim := start(r)
			v.write(inClaim, "older")
			v.restart()
			v.wantRows(v.mount(declared).HostPath, "live")
			r.agent.Upsert(deleting(pod, 1))
			after(time.Minute)
			v.wantRows(inClaim, "older")
			v.wantRows(inClaim+"-of-"+string(pod.UID), "live")
		})
	})
	t.Run("the claim is full", func(t *testing.T) {
		bubble(t, func(t *testing.T, r *rig) {
			v, pod, inClaim := start(r)
			v.disks.full.Store(true)
			v.restart()
			v.wantRows(v.mount(declared).HostPath, "live")
			r.agent.Upsert(deleting(pod, 1))
			after(time.Minute)
			if r.cluster.isDeleted(pod) || r.cluster.eventCount("VolumeHidden") == 0 {
				t.Errorf("the pod is deleted with its files, or nothing says where they are: %q", r.cluster.events)
			}
			v.disks.full.Store(false)
			after(10 * time.Minute)
			v.wantRows(inClaim, "live")
		})
	})
}

func TestOnlyAComposeServiceHasItsOwnSharedMemory(t *testing.T) {
	service := func(pod *corev1.Pod) { pod.Labels = map[string]string{composepod.ProjectLabel: "shop"} }
	devices := mounting(corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/dev"}}, corev1.VolumeMount{MountPath: "/dev"})
	for name, c := range map[string]struct {
		pod  *corev1.Pod
		want []string
	}{
		"a service":          {newPod("web", service), []string{"nosuid", "nodev", "noexec", "mode=1777", "size=67108864"}},
		"a plain pod":        {newPod("web"), nil},
		"the host's IPC":     {newPod("web", service, func(pod *corev1.Pod) { pod.Spec.HostIPC = true }), nil},
		"the host's devices": {newPod("web", service, devices), nil},
	} {
		bubble(t, func(t *testing.T, r *rig) {
			v := newVolumeRig(r)
			r.start(c.pod)
			after(time.Second)
			if got := v.mount("/dev/shm").Tmpfs; !slices.Equal(got, c.want) {
				t.Errorf("%s: /dev/shm has the options %q, want %q", name, got, c.want)
			}
		})
	}
}
