package plan

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
)

func TestUlimitsGiveNoPowerOverTheNode(t *testing.T) {
	const unlimited = annotations.Unlimited
	host := map[string]UlimitRange{"nofile": {1000, 2000}, "memlock": {8, unlimited}, "rtprio": {0, unlimited}, "stack": {unlimited, unlimited}}
	// A peer without CAP_SYS_RESOURCE would fail to start the container: https://github.com/containerd/nerdctl/issues/1937
	nested := map[string]UlimitRange{"memlock": {8, 8}}
	tenant := engine.Security{Seccomp: defaultSeccomp}
	capable := engine.Security{Seccomp: defaultSeccomp, AddCaps: []string{"SYS_RESOURCE"}}
	for name, test := range map[string]struct {
		requested    string
		security     engine.Security
		ownUsers     bool
		node         map[string]UlimitRange
		want, reason string
	}{
		"within the node's limits":   {"nofile=10:1000,stack=-1", tenant, false, host, "[nofile=10:1000 stack=-1:-1]", ""},
		"above them":                 {"nofile=10:1001,rtprio=99", tenant, false, host, "[nofile=10:1000 rtprio=0:0]", "SYS_RESOURCE"},
		"with the capability":        {"nofile=1001,rtprio=99", capable, false, host, "[nofile=1001:1001 rtprio=99:99]", ""},
		"in a user namespace":        {"rtprio=99", capable, true, host, "[rtprio=0:0]", "SYS_RESOURCE"},
		"above the kernel's maximum": {"nofile=-1", engine.Security{Privileged: true}, false, host, "[nofile=2000:2000]", "allows no more"},
		"locked memory":              {"memlock=-1", tenant, false, host, "[memlock=-1:-1]", ""},
		"without seccomp":            {"memlock=-1", engine.Security{Seccomp: "unconfined"}, false, host, "[memlock=8:8]", "SYS_RESOURCE"},
		"on a nested node":           {"memlock=-1", capable, false, nested, "[memlock=8:8]", "allows no more"},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{HostUsers: new(!test.ownUsers)}}
		pod.Annotations = map[string]string{annotations.Ulimits: test.requested}
		limits, lowered := UlimitsOf(pod, test.security, test.node)
		var got []annotations.Ulimit
		for _, limit := range limits {
			got = append(got, annotations.Ulimit(limit))
		}
		messages := strings.Join(lowered, "\n")
		if fmt.Sprint(got) != test.want || !strings.Contains(messages, test.reason) || (messages == "") != (test.reason == "") {
			t.Errorf("%s: got %v and %q, want %s and %q", name, got, messages, test.want, test.reason)
		}
	}
}
