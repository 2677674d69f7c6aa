package registry_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"shoal/peer/registry/registrytest"
)

// revokingRecorder cancels its request at the first bytes of the response, as the API server does when it revokes the request's credential.
type revokingRecorder struct {
	*httptest.ResponseRecorder
	revoke context.CancelFunc
}

func (r revokingRecorder) Write(data []byte) (int, error) {
	r.revoke()
	return r.ResponseRecorder.Write(data)
}

func TestDownloadEndsWithItsAccess(t *testing.T) {
	c := registrytest.Start(t, 1)
	layer := random(1 << 20)
	admin(t, c.Peers[0]).push("shop/web", "1", newImage(layer))
	ctx, revoke := context.WithCancel(t.Context())
	defer revoke()
	request := httptest.NewRequestWithContext(ctx, http.MethodGet, blobPath("shop/web", layer), nil)
	request.SetBasicAuth("anyone", registrytest.Admin)
	response := revokingRecorder{httptest.NewRecorder(), revoke}
	c.Peers[0].Handler.ServeHTTP(response, request)
	if sent := response.Body.Len(); response.Code != http.StatusOK || sent == 0 || sent > len(layer)/2 {
		t.Errorf("status %d, and %d of %d bytes were sent", response.Code, sent, len(layer))
	}
}
