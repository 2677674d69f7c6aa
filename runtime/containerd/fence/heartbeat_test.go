//go:build linux

package fence

import (
	"errors"
	"os"
	"strconv"
	"testing"
	"time"

	"shoal/internal/boottime"
)

// TestHeartbeatsAreWhole: a reader during renewals finds one of them, also after another process has replaced or removed a file.
func TestHeartbeatsAreWhole(t *testing.T) {
	dir := Dir(t.TempDir())
	h := Heartbeat{Dir: dir}
	defer h.Close()
	renew := func(i int) error {
		switch i {
		case 100:
			if err := dir.Renewed(time.Now()); err != nil {
				return err
			}
		case 200:
			if err := os.Remove(dir.heartbeat() + unfinished); err != nil {
				return err
			}
		}
		return h.Renewed(time.Now())
	}
	if err := renew(0); err != nil {
		t.Fatal(err)
	}
	first, err := boottime.Now()
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		var err error
		for i := 1; i < 300 && err == nil; i++ {
			time.Sleep(time.Millisecond)
			err = renew(i)
		}
		done <- err
	}()
	for reads := 0; ; reads++ {
		text, found, err := dir.read()
		stamp, unreadable := strconv.ParseInt(text, 10, 64)
		now, noClock := boottime.Now()
		if err := errors.Join(err, unreadable, noClock); err != nil || !found || time.Duration(stamp) < first-time.Second || time.Duration(stamp) > now {
			t.Errorf("%q, found %t, %v", text, found, err)
		}
		select {
		case err := <-done:
			if err != nil || reads < 10 {
				t.Errorf("%d reads, %v", reads, err)
			}
			return
		default:
		}
	}
}
