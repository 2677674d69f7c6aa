package csi_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/testkit/polling"
	"shoal/runtime/csi"
)

// TestLimitOfVolumesChanges: a driver that says so is asked again how many volumes the node can have, at once when there were too many.
func TestLimitOfVolumesChanges(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	limit := func() int64 {
		all, _ := n.Drivers()
		return all[0].MaxVolumes
	}
	n.full = true
	if _, err := n.Publish(t.Context(), persistent("one", podNamed("fixed"))); err == nil || errors.Is(err, csi.ErrNoRoom) || limit() != 3 {
		t.Errorf("a limit that stays is no reason to give up: %v", err)
	}
	n.object = &storagev1.CSIDriver{Spec: storagev1.CSIDriverSpec{NodeAllocatableUpdatePeriodSeconds: ptr.To[int64](10)}}
	n.driver.MaxVolumes = 2
	if _, err := n.Publish(t.Context(), persistent("one", podNamed("moving"))); !errors.Is(err, csi.ErrNoRoom) || limit() != 2 {
		t.Errorf("%v, and the limit is %d", err, limit())
	}
	n.driver.MaxVolumes = 8
	polling.Soon(t, "the limit is asked for again", func(context.Context) error {
		if now := limit(); now != 8 {
			return fmt.Errorf("it is %d", now)
		}
		return nil
	})
}
