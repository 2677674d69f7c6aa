package fleet

import (
	"os"
	"runtime/debug"
	"testing"

	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
)

// TestMain trades memory for time. Most of the peers' allocations are short-lived, and garbage collection would take a third of the CPU.
func TestMain(m *testing.M) {
	debug.SetGCPercent(800)
	debug.SetMemoryLimit(2 << 30)
	// Upstream's second handler rate-limits errors by the time of the last one, which in another bubble may have been minutes later.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
	os.Exit(m.Run())
}
