package adminapi

import (
	"context"
	"net/http"

	corev1 "k8s.io/api/core/v1"
)

const pullPath = "/v1/pull"

// PullCalls prepare a node for a pod that is about to move there.
type PullCalls interface {
	// PullImages pulls a pod's images on a node, with the pod's pull policies and credentials. It does nothing for a guest, which
	// reads the credentials only of its own pods.
	PullImages(ctx context.Context, request ImagePull) error
}

// ImagePull is the request of PullImages.
type ImagePull struct {
	Node string      `json:"node"`
	Pod  *corev1.Pod `json:"pod"`
	// DryRun pulls nothing, and so only finds the missing images whose policy is Never.
	DryRun bool `json:"dryRun,omitempty"`
}

func handlePulls(mux *http.ServeMux, pulls PullCalls) {
	if offered(mux, pulls != nil, "POST "+pullPath) {
		handleChange(mux, pullPath, func(ctx context.Context, request ImagePull, _ func(string)) error {
			return pulls.PullImages(ctx, request)
		})
	}
}

// PullImages implements PullCalls.
func (c *Client) PullImages(ctx context.Context, request ImagePull) error {
	return c.change(ctx, pullPath, request, func(string) {})
}
