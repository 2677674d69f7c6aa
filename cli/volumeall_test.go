package cli

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal/peer/wire/adminapi"
)

// slowWorkloads responds to a client in memory. Its workload becomes ready after a minute, and the first request fails.
type slowWorkloads struct{ began time.Time }

func (s slowWorkloads) RoundTrip(*http.Request) (*http.Response, error) {
	body := `["web"]`
	switch elapsed := time.Since(s.began); {
	case elapsed == 0:
		return nil, io.ErrUnexpectedEOF
	case elapsed >= time.Minute:
		body = `[]`
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestRestoreWaitsUntilWorkloadsAreReady(t *testing.T) {
	for wait, want := range map[time.Duration]string{time.Hour: "[] after 1m0s", 10 * time.Second: "[web] after 11s"} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			peer := adminapi.NewRemoteClient(&http.Client{Transport: slowWorkloads{began}}, "http://127.0.0.1")
			restore := &bulkRestore{volumeRestore: &volumeRestore{}, peer: peer, say: func(string) {}}
			restore.Wait = wait
			unready, err := restore.awaitWorkloads(t.Context())
			if got := fmt.Sprint(unready, " after ", time.Since(began)); err != nil || got != want {
				t.Errorf("--wait %s: %s, %v; want %s", wait, got, err, want)
			}
		})
	}
}
