// Package levelcheck lets a client and a peer refuse each other over HTTP if they are more than one release apart. It builds on every
// operating system.
//
// Shoal's own commands state their protocol level in [Header], and the peer responds with its own. A request without the header is not checked:
// it comes from kubectl, Helm, an OCI client, a browser or a script.
package levelcheck

import (
	"encoding/json"
	"net/http"

	"shoal/internal/rules/protocol"
)

// Header has the protocol level of the sender of a request or a response.
const Header = "Shoal-Level"

// Status and Reason identify a refusal. Clients do not repeat a request that gets this status.
const (
	Status = http.StatusPreconditionFailed
	Reason = "ReleasesApart"
)

// Before refuses the clients whose level is too far from this peer's, and passes all other requests to next.
func Before(next http.Handler) http.Handler {
	own := protocol.Current.Decimal()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		stated := r.Header[Header]
		if len(stated) == 0 {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set(Header, own)
		if err := protocol.RefuseApart(protocol.ParseLevel(stated[0]), protocol.Current); err != nil {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(Status)
			_, _ = w.Write(refusalBody(err)) // an error means that the client is gone
			return
		}
		next.ServeHTTP(w, r)
	})
}

// refusalBody is at once an error of the Kubernetes API, of the admin API and of the OCI registry. So each client prints the message.
func refusalBody(refusal error) []byte {
	text := refusal.Error()
	body, _ := json.Marshal(map[string]any{ // only strings and numbers
		"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": Status, "reason": Reason, "message": text,
		"error":  text,
		"errors": []map[string]string{{"code": "UNSUPPORTED", "message": text}},
	})
	return body
}
