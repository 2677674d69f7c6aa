package stats

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/runtime/engine"
	"shoal/runtime/pods/podstest"
)

func hostWithMemory(t *testing.T, limit, available uint64, cfg HostConfig) (*Host, error) {
	fake := podstest.NewEngine()
	fake.Memory = engine.MemoryRoom{Limit: limit, Available: available}
	cfg.Engine = fake
	cfg.DataDir = t.TempDir()
	return OpenHost(cfg)
}

func TestMemoryReserve(t *testing.T) {
	flag := func(memory string) HostConfig {
		return HostConfig{Reserved: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}, SmallReserve: true}
	}
	for name, c := range map[string]struct {
		cfg                   HostConfig
		capacity, allocatable uint64 // MiB
	}{
		"small host":        {HostConfig{}, 512, 412},
		"medium host":       {HostConfig{}, 1024, 896},
		"large host":        {HostConfig{}, 3072, 2816},
		"upgraded from 0.3": {HostConfig{SmallReserve: true}, 3072, 2972},
		"flag":              {flag("1Gi"), 3072, 2048},
		"no reserve":        {flag("0"), 3072, 3072},
	} {
		h, err := hostWithMemory(t, c.capacity<<20, 0, c.cfg)
		if err != nil {
			t.Fatal(err)
		}
		if got := h.Allocatable(); got.Memory().Value() != int64(c.allocatable<<20) {
			t.Errorf("%s: %s allocatable, want %dMi", name, got.Memory(), c.allocatable)
		}
	}
	if _, err := hostWithMemory(t, 1<<30, 0, flag("1Gi")); err == nil {
		t.Error("all memory can be reserved")
	}
}

func TestEvictionThresholds(t *testing.T) {
	for item, pressed := range map[string]bool{
		"pid.available<0": false, "memory.available<200Mi": false, "memory.available<201Mi": true, "memory.available<19%": false,
		" memory.available < 20% ": true,
	} {
		thresholds, err := ParseThresholds([]string{item})
		if err != nil {
			t.Fatal(err)
		}
		h, err := hostWithMemory(t, 1<<30, 200<<20, HostConfig{Thresholds: thresholds})
		if err != nil {
			t.Fatal(err)
		}
		if p, err := h.Pressure(t.Context()); err != nil || p.Memory != pressed {
			t.Errorf("%s with 200Mi of 1Gi available: %+v, %v", item, p, err)
		}
	}
	for _, item := range []string{
		"", "memory.available", "memory.available>1Gi", "cpu<1", "memory.available<-1", "pid.available<100%", "pid.available<NaN%",
	} {
		if _, err := ParseThresholds([]string{item}); err == nil {
			t.Errorf("%q is accepted", item)
		}
	}
}
