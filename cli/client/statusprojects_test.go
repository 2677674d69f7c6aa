package client

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"shoal/peer/diagnose/answer"
)

func TestStatusOfAMember(t *testing.T) {
	var stale atomic.Value
	stale.Store("")
	useCluster(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != answer.Path+"overview" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprintf(w, `{"user": "anna", "peer": "a", "headline": "1 problem needs attention.", %s
			"needs": [{"title": "shop/web crashes", "severity": "critical", "step": "Read its log.", "effects": [{"title": "The site is down"}]}],
			"workloads": [{"kind": "Deployment", "namespace": "shop", "name": "web", "ready": 0, "wanted": 2, "at": ["https://shop.test/"]}]}`,
			stale.Load())
	}))
	out, err := runClient(t, "status", "--context", "anna")
	for _, want := range []string{"anna via a: 1", "deployment/web", "0/2", "https://shop.test/", "critical  shop/web crashes", "- The site"} {
		if err != nil || !strings.Contains(out, want) {
			t.Errorf("%v, and no %q in:\n%s", err, want, out)
		}
	}
	stale.Store(`"stale": {"message": "No quorum."}, "notices": ["No quorum."],`)
	if out, err := runClient(t, "status"); err == nil || !strings.Contains(out, "No quorum.") {
		t.Errorf("without quorum: %v\n%s", err, out)
	}
	if out, err := runClient(t, "status", "-o", "json"); err != nil || !strings.Contains(out, `"wanted": 2`) {
		t.Errorf("%v\n%s", err, out)
	}
}
