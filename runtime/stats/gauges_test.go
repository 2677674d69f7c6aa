package stats

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	statsv1alpha1 "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// TestAVolumeThatDoesNotAnswer: a hanging volume blocks a caller for one second, and only once.
func TestAVolumeThatDoesNotAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		back := make(chan struct{})
		var asked atomic.Int32
		g := gauges{measure: func(path string) (statsv1alpha1.FsStats, error) {
			if path == "/dead" {
				asked.Add(1)
				<-back
			}
			return statsv1alpha1.FsStats{UsedBytes: new(uint64(7))}, nil
		}}
		begun := time.Now()
		for range 5 {
			if _, err := g.read("/dead"); err == nil {
				t.Error("there is an answer")
			}
			if full, err := g.read("/well"); err != nil || *full.UsedBytes != 7 {
				t.Errorf("its neighbour: %+v, %v", full, err)
			}
		}
		if took := time.Since(begun); took != measureTimeout || asked.Load() != 1 {
			t.Errorf("it took %s, and %d goroutines wait", took, asked.Load())
		}
		close(back)
		synctest.Wait()
		if full, err := g.read("/dead"); err != nil || *full.UsedBytes != 7 {
			t.Errorf("once it is back: %+v, %v", full, err)
		}
	})
}
