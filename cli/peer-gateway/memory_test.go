//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway"
)

const mib, gib = 1 << 20, 1 << 30

func TestConnectionLimit(t *testing.T) {
	for name, test := range map[string]struct {
		resources
		want int
	}{
		"1 GiB":                     {resources{total: gib, available: gib, files: 1 << 20}, 2048},
		"8 GiB":                     {resources{total: 8 * gib, available: 7 * gib, own: 400 * mib, files: 1 << 20, connections: 10000}, 16384},
		"few file descriptors":      {resources{total: 8 * gib, available: 7 * gib, files: 4096}, 1194},
		"expensive connections":     {resources{total: 8 * gib, available: 5 * gib, own: 2 * gib, files: 1 << 20, connections: 5000}, 5000},
		"pods have taken the rest":  {resources{total: 4000 * mib, available: 300 * mib, files: 1 << 20, connections: 2000}, 2800},
		"the node is out of memory": {resources{total: 8 * gib, available: mib, files: 1 << 20, connections: 10}, minConnections},
		"256 MiB":                   {resources{total: 256 * mib, available: 100 * mib, files: 1 << 20}, 512},
	} {
		if got := test.connectionLimit(); got != test.want {
			t.Errorf("%s: %d, want %d", name, got, test.want)
		}
	}
}

func TestAvailableMemory(t *testing.T) {
	if n, ok := availableMemory("MemTotal:  9 kB\nMemAvailable:     5 kB\nBuffers: 1 kB\n"); n != 5<<10 || !ok {
		t.Errorf("%d, %t", n, ok)
	}
	if n, ok := availableMemory("MemTotal:  9 kB\n"); ok {
		t.Errorf("without the field: %d", n)
	}
}

func TestGCPercentFollowsTheHeap(t *testing.T) {
	await := func(want int64) {
		polling.Soon(t, "the percentage changes", func(context.Context) error {
			runtime.GC()
			if got := readMetric("/gc/gogc:percent"); got != want {
				return fmt.Errorf("%d, want %d", got, want)
			}
			return nil
		})
	}
	tuneGC()
	heap := make([]byte, 100*mib)
	await(minGCPercent)
	runtime.KeepAlive(heap)
	await(maxGCPercent)
}

func TestGatewayOverItsBudgetIsKilledFirst(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	m := &memoryGuard{gateway: gateway.New(log), log: log, files: 1 << 20, scoreFile: filepath.Join(t.TempDir(), "oom_score_adj")}
	if err := os.WriteFile(m.scoreFile, []byte("-999"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		total int64
		score string
	}{{64 * gib, "-999"}, {mib, "1000"}, {mib, "1000"}, {64 * gib, "-999"}} {
		m.total = step.total
		m.check()
		if score, err := os.ReadFile(m.scoreFile); string(score) != step.score {
			t.Errorf("with %d bytes of memory the score is %s (%v), want %s", step.total, score, err, step.score)
		}
		var metrics strings.Builder
		if err := m.gateway.WriteMetrics(&metrics); err != nil {
			t.Fatal(err)
		}
		if small := strings.Contains(metrics.String(), "\nshoal_gateway_connection_limit 2\n"); small != (step.total == mib) {
			t.Errorf("with %d bytes of memory:\n%s", step.total, &metrics)
		}
	}
}
