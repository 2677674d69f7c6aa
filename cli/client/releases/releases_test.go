package releases

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"shoal/peer/wire/releaseapi"
)

func clientOf(t *testing.T, handler http.HandlerFunc) *Client {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	client, err := New(&rest.Config{Host: server.URL}, "shop")
	if err != nil {
		t.Fatal(err)
	}
	client.Interval, client.RetryFor = time.Millisecond, time.Minute
	return client
}

func TestClientRecognizesAServerThatIsNoPeer(t *testing.T) {
	if _, err := clientOf(t, http.NotFound).Plan(t.Context(), "app", releaseapi.Request{}); !errors.Is(err, ErrNoPeer) {
		t.Errorf("got %v", err)
	}
}

func TestCommitWithoutAResponseHasAnUnknownOutcome(t *testing.T) {
	client := clientOf(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	client.RetryFor = 20 * time.Millisecond
	if _, err := client.Commit(t.Context(), "app", releaseapi.Request{}, &releaseapi.Result{}); !errors.Is(err, ErrUnknownOutcome) {
		t.Errorf("got %v", err)
	}
}

func TestWaitOutlastsAnOutageAndReportsTheFailure(t *testing.T) {
	var requests atomic.Int32
	client := clientOf(t, func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) < 5 {
			http.Error(w, "no quorum", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, `{"namespace":"shop","name":"app","revision":2,"state":"RolledBack","message":"rolled back",
			"failure":{"workload":{"kind":"Deployment","name":"web"},"message":"it exited","log":["\u001b[2Jpanic"]}}`)
	})
	_, err := client.Wait(t.Context(), &releaseapi.Release{Name: "app", Revision: 2, State: releaseapi.Progressing}, nil)
	if !errors.As(err, new(*FailedError)) || !strings.Contains(err.Error(), "deployment/web: it exited") ||
		!strings.Contains(err.Error(), "  [2Jpanic\n") ||
		!strings.Contains(err.Error(), "`peer why -n shop deployment/web` looks for the cause; add --at") {
		t.Errorf("got %q", err)
	}
}
