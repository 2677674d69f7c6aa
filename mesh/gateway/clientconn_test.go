package gateway

import (
	"errors"
	"os"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
)

// TestEarlyDisconnectsAreNoticed: the client leaves before net/http begins its background read.
func TestEarlyDisconnectsAreNoticed(t *testing.T) {
	for name, linger := range map[string]int{"close": -1, "reset": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			near, far := socketPair(t)
			c := newClientConn(near, newConnLimit(nil).acquire())
			c.plainHTTP = true
			c.http1 = true
			c.seen = len(preface)
			_ = far.SetLinger(linger)
			far.Close()
			time.Sleep(50 * time.Millisecond) // wall time: usually the poller has consumed the event by then
			_ = c.SetReadDeadline(time.Now().Add(polling.Timeout()))
			if _, err := c.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the error is %v", err)
			}
		})
	}
}
