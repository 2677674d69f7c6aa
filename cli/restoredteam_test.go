package cli

import (
	"fmt"
	"net/http"
	"path"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

func TestRestoreListsMembersAndNeedsNoPreview(t *testing.T) {
	var deleted atomic.Int32
	peers := startPeers(t, 1, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.Method == http.MethodDelete && strings.HasSuffix(r.URL.Path, "/namespaces/shop/previews/shop-pr-1"):
			deleted.Add(1)
			fmt.Fprint(w, `{}`)
		case path.Base(r.URL.Path) == "namespaces":
			fmt.Fprint(w, `{"items": [{"metadata": {"name": "shop-pr-1", "labels": {"shoal.io/preview-of": "shop"}}}]}`)
		case path.Base(r.URL.Path) == "rolebindings":
			fmt.Fprint(w, `{"items": [{"metadata": {"namespace": "shop"}, "roleRef": {"name": "edit"},
				"subjects": [{"kind": "User", "name": "anna"}]}]}`)
		default:
			fmt.Fprint(w, `{}`)
		}
	}))
	for _, c := range []struct {
		name          string
		restored, yes bool
		state         adminapi.DataState
		deletions     int32
	}{
		{"a restored cluster", true, true, adminapi.DataMissing, 1},
		{"the preview's node is gone", true, true, adminapi.DataNodeGone, 1},
		{"the preview's node may return", true, true, adminapi.DataUnknown, 0},
		{"the preview has its data", true, true, adminapi.DataPresent, 0},
		{"without --yes", true, false, adminapi.DataMissing, 0},
		{"a cluster that has only lost a node", false, true, adminapi.DataNodeGone, 0},
	} {
		deleted.Store(0)
		var out strings.Builder
		r := &bulkRestore{volumeRestore: &volumeRestore{}, say: func(line string) { fmt.Fprintln(&out, line) }}
		r.Apply = c.yes
		r.team.isRestored = c.restored
		if err := r.team.read(t.Context(), peers.dataDir); err != nil {
			t.Fatal(err)
		}
		claim := adminapi.ClaimData{Item: backupplan.Item{Name: "shop-pr-1/rows", Kind: backupplan.Local}, State: c.state}
		if err := r.restoreClaim(t.Context(), claim); err != nil || deleted.Load() != c.deletions {
			t.Errorf("%s: %v after %d deletions:\n%s", c.name, err, deleted.Load(), &out)
		}
		claim.Name = "shop/rows"
		if err := r.restoreClaim(t.Context(), claim); (err == nil) != (c.state == adminapi.DataPresent) {
			t.Errorf("%s: for the project's own claim, the error is %v", c.name, err)
		}
		r.team.printMembers(t.Context(), &out)
		listed := regexp.MustCompile(`anna +User +edit +shop`).MatchString(out.String())
		if listed != c.restored || strings.Contains(out.String(), "kubernetes-admin") {
			t.Errorf("%s:\n%s", c.name, &out)
		}
	}
}
