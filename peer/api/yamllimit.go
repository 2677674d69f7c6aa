package api

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/endpoints/request"

	"shoal/internal/yamllimit"
)

// maxRequestBody is upstream's limit.
const maxRequestBody = 3 << 20

// limitYAML refuses YAML bodies whose aliases expand beyond the size of a request. Upstream limits only the body as it is sent.
func limitYAML(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, known := request.RequestInfoFrom(r.Context())
		if !known || info.Subresource == "proxy" || !strings.Contains(strings.ToLower(r.Header.Get("Content-Type")), "yaml") {
			next.ServeHTTP(w, r)
			return
		}
		body, err := io.ReadAll(io.LimitReader(r.Body, maxRequestBody+1))
		if err == nil && len(body) <= maxRequestBody { // upstream refuses a longer one before it parses it
			err = yamllimit.Check(body, maxRequestBody)
		}
		switch {
		case errors.Is(err, yamllimit.ErrTooLarge):
			refuse(w, r, apierrors.NewRequestEntityTooLargeError(err.Error()))
		case err != nil:
			refuse(w, r, apierrors.NewBadRequest(err.Error()))
		default:
			r = r.WithContext(r.Context()) // a copy
			r.Body = io.NopCloser(bytes.NewReader(body))
			next.ServeHTTP(w, r)
		}
	})
}
