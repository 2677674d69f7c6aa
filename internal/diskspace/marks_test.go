package diskspace

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestMarksKeepTheirOrder(t *testing.T) {
	for _, size := range []int64{600 << 20, 10 << 30, 40 << 30, 4e12, 1 << 50} {
		for _, evict := range []int64{0, 100 << 20, size / 20, size / 100 * 15, size / 2} {
			m := MarksFor(size, evict)
			marks := []int64{m.Trim, m.TrimTarget(), m.Refuse, m.Alert, m.Collect, m.Target}
			if m.Evict != evict || m.Trim < max(evict, 1) || !slices.IsSorted(marks) || len(slices.Compact(marks)) != 6 {
				t.Errorf("%d bytes, eviction at %d: %+v", size, evict, m)
			}
			if m.Target-m.Trim > min(size/10, 100<<30) {
				t.Errorf("%d bytes: the marks span %d", size, m.Target-m.Trim)
			}
		}
	}
}

func TestWriteThatCausesNoDiskPressureIsAdmitted(t *testing.T) {
	disk := Usage{Size: 100 << 30, Free: 20 << 30}
	reserve := MarksFor(disk.Size, 15<<30).Refuse
	if err := disk.Admit(4900<<20, reserve); err != nil {
		t.Errorf("a write that leaves 15.2 %%: %v", err)
	}
	if err := disk.Admit(5<<30, reserve); !strings.Contains(fmt.Sprint(err), "--eviction-hard") {
		t.Errorf("a write that leaves 15 %%: %v", err)
	}
}

func TestBudget(t *testing.T) {
	for _, c := range []struct{ setting, size, want int64 }{
		{DefaultBudget, 10 << 30, 512 << 20}, {DefaultBudget, 40 << 30, 1 << 30}, {DefaultBudget, 0, 1 << 30}, {3 << 30, 10 << 30, 3 << 30},
	} {
		if got := Budget(c.setting, c.size); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

func TestImageThresholds(t *testing.T) {
	for _, c := range []struct {
		ImageThresholds
		free, size, want int64
	}{
		{ImageThresholds{85, 80}, 160, 1000, 0},
		{ImageThresholds{85, 80}, 150, 1000, 200},
		{ImageThresholds{85, 80}, 0, 1000, 200},
		{ImageThresholds{50, 10}, 500, 1000, 900},
		{ImageThresholds{100, 80}, 0, 1000, 0},
		{ImageThresholds{85, 80}, 0, 0, 0},
		{ImageThresholds{85, 80}, 2000, 1000, 0}, // some network file systems say so
	} {
		if got := c.Goal(Usage{Free: c.free, Size: c.size}); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
	for thresholds, valid := range map[ImageThresholds]bool{
		{}: true, {85, 80}: true, {100, 0}: true, {80, 80}: false, {80, 85}: false, {101, 80}: false, {50, -1}: false,
	} {
		if err := thresholds.Validate(); (err == nil) != valid {
			t.Errorf("%+v: %v", thresholds, err)
		}
	}
}
