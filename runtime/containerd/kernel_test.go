//go:build linux

package containerd_test

// These tests expect different results on different kernels. TestOnCgroupV2 runs them on a second one.

import (
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

func mainPod() *corev1.Pod {
	containers := []corev1.Container{{Name: "main", Image: imageName}}
	return &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: containers}}
}

// reportedReason is the reason that the pod's status gives for the exit of its container.
func reportedReason(t *testing.T, state engine.ContainerState) string {
	t.Helper()
	status := plan.Plan(mainPod(), plan.PodState{Containers: []engine.ContainerState{state}}, time.Now()).Status
	if len(status.ContainerStatuses) != 1 || status.ContainerStatuses[0].State.Terminated == nil {
		t.Fatalf("container %+v has the status %+v", state, status)
	}
	return status.ContainerStatuses[0].State.Terminated.Reason
}

// TestOOMKillScope has a second process exceed the container's limit. Only cgroup v2 can kill the whole container for that.
func TestOOMKillScope(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	_, missing := os.Stat("/sys/fs/cgroup/cgroup.controllers")
	for _, scope := range []string{"", annotations.OOMKillProcess} {
		pod := mainPod()
		pod.Annotations = map[string]string{annotations.OOMKill: scope}
		pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("48Mi")}
		spec := h.spec(h.sandbox(nil), "sleep")
		spec.Resources = plan.ContainerResources(pod, &pod.Spec.Containers[0], corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")})
		state := h.run(spec)
		waitOutput(h, state, "sleeping")
		if code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "eat", "200"}, engine.Stdio{}); err != nil || code != 137 {
			t.Errorf("scope %q: the second process exited with %d, %v", scope, code, err)
		}
		wantCode, wantReason := 137, "OOMKilled"
		if scope == annotations.OOMKillProcess || missing != nil {
			wantCode, wantReason = 0, "Completed" // only a process that has survived can handle SIGTERM
			h.signal(state.PID, unix.SIGTERM)
		}
		if state = h.waitExit(state.ID); state.ExitCode != wantCode || reportedReason(t, state) != wantReason {
			t.Errorf("scope %q: %+v, want exit code %d and %s", scope, state, wantCode, wantReason)
		}
	}
}

// TestExitCodeAfterShimDeaths: the supervisor saves the code of a container that has outlived the server. If the container outlives both, only
// Linux 6.15 and later keep its code; on other kernels the status must say that it is unknown.
func TestExitCodeAfterShimDeaths(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	pods := h.runNumbered(2)
	orphan := pods[0]
	h.killShim(shimServer)
	h.stopAndCheck(pods[1:])
	h.killShim(shimSupervisor)
	want := "Completed"
	if !kernelKeepsExitCodes(t) {
		orphan.code = 137
		want = "ContainerStatusUnknown"
	}
	h.stopAndCheck([]numbered{orphan})
	for _, when := range []string{"at first", "after a restart of the peer"} {
		if state := h.state(orphan.ID); reportedReason(t, state) != want {
			t.Errorf("%s: reason %s for %+v, want %s", when, reportedReason(t, state), state, want)
		}
		h.reopen()
	}
}

// TestSELinuxOptions starts containers with partial options. Where the kernel has SELinux, it also checks their labels.
func TestSELinuxOptions(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	_, missing := os.Stat("/sys/fs/selinux/enforce")
	inherited, _ := os.ReadFile("/proc/self/attr/current") // unreadable without a security module
	for options, want := range map[corev1.SELinuxOptions]string{
		{Level: "s0:c1,c2"}:                      string(inherited),
		{Type: "spc_t"}:                          string(inherited), // Compose's label:disable
		{Type: "container_t"}:                    "system_u:system_r:container_t:s0\x00",
		{Type: "container_t", Level: "s0:c1,c2"}: "system_u:system_r:container_t:s0:c1,c2\x00",
	} {
		pod := mainPod()
		pod.Spec.SecurityContext = &corev1.PodSecurityContext{SELinuxOptions: &options}
		spec := h.spec(h.sandbox(nil), "cat", "/proc/self/attr/current")
		if missing != nil {
			spec.Args = []string{"exit", "0"}
		}
		var err error
		if spec.Security, err = plan.SecurityOf(pod, &pod.Spec.Containers[0], engine.Image{}, ""); err != nil {
			t.Fatal(err)
		}
		if state, label := h.finished(spec); state.ExitCode != 0 || missing == nil && strings.TrimSpace(label) != want {
			t.Errorf("%+v: exit code %d, label %q, want %q", options, state.ExitCode, label, want)
		}
	}
}
