package dataplane

import (
	"encoding/json"
	"net/http"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/visitors"
)

// Ports at which tools and load balancers look for a kube-proxy: whether it is well, and on the host itself how it works.
const (
	ProxyHealthPort = 10256
	ProxyModePort   = 10249
)

// maxBehind is how long Services may wait for the kernel before clients are better sent elsewhere, as with kube-proxy.
const maxBehind = time.Minute

// ProxyHealth tells load balancers whether this node leads clients to Services, in the words of kube-proxy.
type ProxyHealth struct {
	mu      sync.Mutex
	behind  time.Time // since when changes have waited for the kernel; zero when none do
	leaving bool
	cutOff  bool
}

// setCutOff is told what the Node cannot say: nobody can write it on this side of a partition.
func (h *ProxyHealth) setCutOff(cutOff bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.cutOff = cutOff
}

// setBehind is told after every attempt whether there is something left that the kernel has not taken.
func (h *ProxyHealth) setBehind(behind bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case !behind:
		h.behind = time.Time{}
	case h.behind.IsZero():
		h.behind = time.Now()
	}
}

// setNode is told of every change of this host's node.
func (h *ProxyHealth) setNode(node *corev1.Node, gone bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leaving = gone || visitors.StateOf(node) != ""
}

// Handler answers at /healthz whether new clients may come, and at /livez whether the rules are up to date, on a node that is about to go, too.
func (h *ProxyHealth) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { h.answer(w, true) })
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { h.answer(w, false) })
	return mux
}

func (h *ProxyHealth) answer(w http.ResponseWriter, clients bool) {
	h.mu.Lock()
	behind, eligible := h.behind, !h.leaving && !h.cutOff
	h.mu.Unlock()
	now := time.Now()
	health := struct {
		LastUpdated  time.Time `json:"lastUpdated"`
		CurrentTime  time.Time `json:"currentTime"`
		NodeEligible *bool     `json:"nodeEligible,omitempty"`
		Healthy      bool      `json:"healthy"`
	}{LastUpdated: now, CurrentTime: now, Healthy: behind.IsZero() || now.Sub(behind) < maxBehind}
	if !health.Healthy {
		health.LastUpdated = behind
	}
	if clients {
		health.NodeEligible = &eligible
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if !health.Healthy || clients && !eligible {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(health) // who asked may be gone
}
