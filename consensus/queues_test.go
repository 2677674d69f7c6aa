package consensus

import (
	"slices"
	"testing"
	"time"
)

// TestSettingsAreDragonboats fails when a new version of dragonboat keeps these settings elsewhere: ours would then change nothing.
func TestSettingsAreDragonboats(t *testing.T) {
	if want := []uint64{1024, 2048, 4096, 2048, 4, 16, 512, 96}; !slices.Equal(roomy, want) {
		t.Errorf("dragonboat's settings were %d, want %d", roomy, want)
	}
	if want := 200 * time.Millisecond; eager != want {
		t.Errorf("its workers looked every %s, want %s", eager, want)
	}
}
