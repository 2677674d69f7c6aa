package backups

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal/peer/backup/target"
)

// verdict records a check's failure without failing the test.
type verdict struct {
	testing.TB
	message string
}

func (v *verdict) Fatalf(format string, values ...any) {
	v.message = fmt.Sprintf(format, values...)
	runtime.Goexit()
}

// failureOf returns the message with which a check fails, or "".
func (c *cluster) failureOf(check func()) string {
	v := &verdict{TB: c.t}
	c.t = v
	var checking sync.WaitGroup
	checking.Go(check)
	checking.Wait()
	c.t = v.TB
	return v.message
}

// overlook takes a backup in which the runner does not see a volume or an image.
func (c *cluster) overlook(name string) {
	c.locked(func() { c.overlooked = name })
	c.nextBackup(day)
}

// TestPlantedBugs requires the checks of TestYear to find each bug, although a file of another pod is damaged.
func TestPlantedBugs(t *testing.T) {
	for name, bug := range map[string]struct {
		plant func(*cluster, *pod)
		want  string
	}{
		"a live volume is left out": {func(c *cluster, _ *pod) {
			c.overlook(c.addPod("b", "l").volumes[0].name)
		}, "is listed as complete, and does not restore pod"},
		"a volume is left out, and deleted after the backup": {func(c *cluster, _ *pod) {
			p := c.addPod("b", "l")
			c.overlook(p.volumes[0].name)
			c.deletePod(p)
		}, "is listed as complete, and does not restore pod"},
		"a live image is left out": {func(c *cluster, _ *pod) {
			c.push()
			c.overlook(c.images[1].Names()[0])
		}, "is listed as complete, and does not restore apps/web"},
		"the retention deletes a needed file": {func(c *cluster, db *pod) {
			must(0, c.place.Remove(c.t.Context(), c.last(target.FilesPrefix+clusterID+"-"+db.name, "")))
		}, "is listed as complete, and does not restore pod0-l0"},
		"the retention deletes the newest manifest": {func(c *cluster, _ *pod) {
			must(0, c.place.Remove(c.t.Context(), c.last(target.ManifestPrefix, "")))
		}, "was saved at"},
		"a pod's volumes are captured apart": {func(c *cluster, db *pod) {
			for i, captured := range c.contents {
				if captured.volume == db.volumes[0].name {
					c.contents[i].written = captured.written.Add(-time.Millisecond)
				}
			}
			clear(c.restores)
		}, "one by one"},
	} {
		t.Run(name, func(t *testing.T) {
			withDatabase(t, bucket, func(c *cluster, db *pod) {
				c.addPod("b", "l")
				c.nextBackup(day)
				c.damage(c.last(target.FilesPrefix, ""), truncate)
				y := &year{cluster: c, saved: map[*volume]savedData{}}
				check := func() {
					r := c.restorer()
					r.verifyAt(time.Time{}, must(r.Versions(c.t.Context())))
					y.play("verify", y.verify)
				}
				check()
				bug.plant(c, db)
				if got := c.failureOf(check); !strings.Contains(got, bug.want) {
					c.t.Errorf("the checks say %q, want %q", got, bug.want)
				}
			})
		})
	}
}
