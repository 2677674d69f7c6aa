package pki

import (
	"errors"
	"strings"
	"testing"
)

// A peer was stolen, and its keys are being replaced: a host that joined now would get the new ones, by a token that the thief knows or has made.
func TestNobodyJoinsWhileKeysAreCondemned(t *testing.T) {
	d := newJoinFixture(t, noon)
	own := d.peer.Cluster()
	for name, c := range map[string]struct {
		newest *Cluster
		err    error
		want   string
	}{
		"others know it":             {own.Condemn(), nil, "after a peer was revoked"},
		"the keys cannot be read":    {nil, nil, "has not received the cluster's new keys yet"},
		"the records cannot be read": {nil, errors.New("no majority"), "its store is unavailable"},
	} {
		d.newest = func() (*Cluster, error) { return c.newest, c.err }
		joiner, _ := d.newJoiner(t, "second")
		if _, err := joiner.Join(t.Context(), []string{d.address}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	d.newest = nil
	d.peer.cluster.Store(own.Condemn())
	joiner, _ := d.newJoiner(t, "second")
	if _, err := joiner.Join(t.Context(), []string{d.address}); err == nil || !strings.Contains(err.Error(), "after a peer was revoked") {
		t.Errorf("this peer knows it: %v", err)
	}
	if len(d.peers) > 0 {
		t.Errorf("registered are %v", d.peers)
	}
	d.peer.cluster.Store(own)
	if _, err := joiner.Join(t.Context(), []string{d.address}); err != nil {
		t.Errorf("once it is over: %v", err)
	}
}
