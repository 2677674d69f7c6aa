package release

import (
	"net/url"

	"shoal/internal/rules/protocol"
	"shoal/peer/wire/levelcheck"
	"shoal/peer/wire/releaseapi"
)

// checkLevel refuses a client that is more than one release apart. A request without a level passes unless the level is required.
func checkLevel(query url.Values, required bool) error {
	if !required && !query.Has(releaseapi.LevelParameter) {
		return nil
	}
	if err := protocol.RefuseApart(protocol.ParseLevel(query.Get(releaseapi.LevelParameter)), protocol.Current); err != nil {
		return refusal(levelcheck.Status, levelcheck.Reason, "%v", err)
	}
	return nil
}

// needsLevel reports whether a request has manifests or a removal. Its sender has decided those by the rules of its own release: an old client
// ignores the stored variables, and would deploy empty passwords. The web UI sends only variables, and no level.
func needsLevel(request releaseapi.Request) bool {
	return request.Variables == nil || len(request.Manifests) > 0 || request.Remove
}

// isFromCommand tells the undo of `peer undo` from that of the web UI or a script. The command of every release has sent this timeout.
func isFromCommand(query url.Values) bool { return query.Get("timeout") == "2m0s" }
