package node

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/runtime/capacity"
	"shoal/runtime/engine"
	"shoal/runtime/pods/podstest"
	"shoal/runtime/stats"
)

// TestUpgradedFullNodeAdmitsItsPodsAgain starts a node twice, and asks for all the memory that 0.3 offered: the capacity less 100 MiB.
func TestUpgradedFullNodeAdmitsItsPodsAgain(t *testing.T) {
	runtime := podstest.NewEngine()
	runtime.Memory = engine.MemoryRoom{Limit: 2 << 30}
	requests := corev1.ResourceList{corev1.ResourceMemory: *resource.NewQuantity(2<<30-100<<20, resource.BinarySI)}
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests}}}}}
	pod.UID = "full"
	for _, upgraded := range []bool{true, false} {
		dir := filepath.Join(t.TempDir(), "node")
		runAgent := func() {
			if err := os.MkdirAll(filepath.Join(dir, "pods"), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		if upgraded {
			runAgent()
		}
		for start := range 2 {
			small, err := keepsSmallReserve(dir)
			if err != nil {
				t.Fatal(err)
			}
			host, err := stats.OpenHost(stats.HostConfig{Engine: runtime, DataDir: dir, SmallReserve: small})
			if err != nil {
				t.Fatal(err)
			}
			runAgent()
			ledger := capacity.NewLedger()
			ledger.SetCapacity(capacity.Capacity{Allocatable: host.Allocatable()})
			ledger.SetRunning(nil)
			if answer := ledger.Reserve(capacity.Reservations([]*corev1.Pod{pod}, nil), time.Now())[0]; answer.Granted != upgraded {
				t.Errorf("upgraded %t, start %d: %+v", upgraded, start, answer)
			}
		}
	}
}
