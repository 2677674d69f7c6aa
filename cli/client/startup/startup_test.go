package startup

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"shoal/internal/testkit/polling"
)

func gcPercent() int {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}

func TestCollectorIsRestored(t *testing.T) {
	await := func(want int) {
		t.Helper()
		polling.Soon(t, "the collector's setting is restored", func(context.Context) error {
			runtime.GC()
			if got := gcPercent(); got != want {
				return fmt.Errorf("it is %d, want %d", got, want)
			}
			return nil
		})
	}
	defer debug.SetGCPercent(debug.SetGCPercent(70))
	await(70) // the cleanup of this package's init leaves a chosen setting alone
	deferCollection()
	if got := gcPercent(); got != deferredPercent {
		t.Fatalf("the setting is %d before the first collection", got)
	}
	await(70)
}

func TestIsEnglish(t *testing.T) {
	for locale, want := range map[string]bool{
		"": true, "C": true, "C.UTF-8": true, "POSIX": true, "en_US.UTF-8": true, "en_GB": true, "de_DE.UTF-8": false, "zh_CN.UTF-8": false,
	} {
		if got := isEnglish(locale); got != want {
			t.Errorf("isEnglish(%q) = %v", locale, got)
		}
	}
}
