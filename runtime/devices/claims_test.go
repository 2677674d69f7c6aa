package devices

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/internal/testkit/polling"
	"shoal/runtime/devices/plugintest"
	"shoal/runtime/plugins"
)

const gpus = "gpu.example.org"

// allocated is a claim with devices, one for each request, reserved for pods.
func allocated(name string, devices []string, pods ...*corev1.Pod) *resourcev1.ResourceClaim {
	claim := &resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID("claim-" + name)}}
	claim.Status.Allocation = &resourcev1.AllocationResult{}
	for i, device := range devices {
		claim.Status.Allocation.Devices.Results = append(claim.Status.Allocation.Devices.Results,
			resourcev1.DeviceRequestAllocationResult{Request: fmt.Sprintf("r%d", i), Driver: gpus, Pool: "here", Device: device})
	}
	for _, pod := range pods {
		claim.Status.ReservedFor = append(claim.Status.ReservedFor, resourcev1.ResourceClaimConsumerReference{Resource: "pods", Name: pod.Name, UID: pod.UID})
	}
	return claim
}

func claiming(name, claim string) *corev1.Pod {
	p := pod(name, corev1.Container{Name: "all"}, corev1.Container{Name: "one"}, corev1.Container{Name: "none"})
	p.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: &claim}}
	p.Spec.Containers[0].Resources.Claims = []corev1.ResourceClaim{{Name: "gpu"}}
	p.Spec.Containers[1].Resources.Claims = []corev1.ResourceClaim{{Name: "gpu", Request: "r1"}}
	return p
}

// TestClaimsArePreparedOnce: a driver prepares a claim for its first pod and unprepares it after the last, even across restarts.
func TestClaimsArePreparedOnce(t *testing.T) {
	dir, first, second := t.TempDir(), claiming("first", "shared"), claiming("second", "shared")
	late, stranger := claiming("late", "same"), claiming("stranger", "shared")
	client := fake.NewClientset(allocated("shared", []string{"a", "b"}, first, second), allocated("same", []string{"b"}, late))
	driver := &plugintest.Driver{Dir: dir, Name: gpus, Node: "here", Client: client, CDI: true, Refuse: errors.New("too hot")}
	var claims *Claims
	start := func() (stop func()) {
		registry := plugins.New(dir, slog.New(slog.DiscardHandler))
		claims = NewClaims(ClaimsConfig{Plugins: registry, Withdraw: func(context.Context, []string) error { return nil }, File: filepath.Join(dir, "claims.json"), Log: slog.New(slog.DiscardHandler),
			Claim: func(ctx context.Context, namespace, name string) (*resourcev1.ResourceClaim, error) {
				return client.ResourceV1().ResourceClaims(namespace).Get(ctx, name, metav1.GetOptions{})
			}})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 2)
		running := claims
		go func() { ended <- running.Run(ctx) }()
		go func() { ended <- registry.Run(ctx) }()
		return func() {
			cancel()
			if err := errors.Join(<-ended, <-ended); err != nil {
				t.Error(err)
			}
		}
	}
	refused := func(pod *corev1.Pod, want string) {
		t.Helper()
		polling.Soon(t, "it is refused: "+want, func(ctx context.Context) error {
			if _, err := claims.Equip(ctx, pod, &pod.Spec.Containers[0]); err == nil || !strings.Contains(err.Error(), want) {
				return fmt.Errorf("it says %w", err)
			}
			return nil
		})
	}
	gets := func(pod *corev1.Pod, want string) {
		t.Helper()
		var got []string
		for i := range pod.Spec.Containers {
			given, err := claims.Equip(t.Context(), pod, &pod.Spec.Containers[i])
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(given.CDI))
		}
		if text := strings.ReplaceAll(strings.Join(got, " "), gpus+"/device=", ""); text != want {
			t.Errorf("%s gets %s, want %s", pod.Name, text, want)
		}
	}
	stop := start()
	refused(first, "driver gpu.example.org: it does not run on this node")
	if err := driver.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	refused(first, "too hot")
	driver.Refuse = nil
	gets(first, "[a b] [b] []")
	refused(stranger, "not allocated for this pod")
	refused(late, "device gpu.example.org/here/b has not been given back by resourceclaim ns/shared")
	again := allocated("shared", []string{"c"}, first)
	again.UID = "claim-again"
	if _, err := claims.addUser(first.UID, again); err == nil ||
		!strings.Contains(err.Error(), "old ResourceClaim with same name shared and different UID claim-shared still exists") {
		t.Errorf("a re-created claim says %v", err)
	}

	stop()
	stop = start()
	gets(second, "[a b] [b] []")
	if devices := claims.DevicesOf(first.UID); len(devices) != 2 || devices[0].Claim != "claim-shared" || devices[0].Device != "gpu.example.org/here/a" {
		t.Errorf("the first pod holds %v", devices)
	}
	claims.Free(t.Context(), first.UID)
	refused(late, "has not been given back")
	claims.Free(t.Context(), second.UID)
	polling.Soon(t, "the devices are given back", func(ctx context.Context) error {
		_, err := claims.Equip(ctx, late, &late.Spec.Containers[0])
		return err
	})
	gets(late, "[b] [] []")
	if n := driver.Prepared(); n != 1 {
		t.Errorf("%d claims are prepared", n)
	}
	driver.Stop()
	stop()
}
