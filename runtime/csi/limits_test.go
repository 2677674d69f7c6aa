package csi_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	storagev1 "k8s.io/api/storage/v1"

	"shoal/internal/testkit/polling"
	"shoal/runtime/csi"
)

// With nodeAllocatableUpdatePeriodSeconds, the limit is polled, and refreshed at once when an attachment exceeds it.
func TestVolumeLimitIsRefreshed(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	limit := func() int64 {
		all, _ := n.Drivers()
		return all[0].MaxVolumes
	}
	n.full = true
	if _, err := n.Publish(t.Context(), persistent("one", podNamed("fixed"))); err == nil || errors.Is(err, csi.ErrAttachLimit) || limit() != 3 {
		t.Errorf("with a fixed limit, want an error other than ErrAttachLimit: %v", err)
	}
	n.object = &storagev1.CSIDriver{Spec: storagev1.CSIDriverSpec{NodeAllocatableUpdatePeriodSeconds: new(int64(10))}}
	n.driver.MaxVolumes = 2
	if _, err := n.Publish(t.Context(), persistent("one", podNamed("moving"))); !errors.Is(err, csi.ErrAttachLimit) || limit() != 2 {
		t.Errorf("%v, and the limit is %d", err, limit())
	}
	n.driver.MaxVolumes = 8
	polling.Soon(t, "the limit is polled", func(context.Context) error {
		if now := limit(); now != 8 {
			return fmt.Errorf("the limit is %d", now)
		}
		return nil
	})
}
