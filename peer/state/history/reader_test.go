package history

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// others are the archives of other peers.
type others map[string]*Archive

func (o others) Alive() (ids []string) {
	for id := range o {
		ids = append(ids, id)
	}
	return ids
}

func (o others) Post(_ context.Context, peerID, path string, body, answer any) error {
	question, _ := json.Marshal(body)
	mux, said := http.NewServeMux(), httptest.NewRecorder()
	o[peerID].Handle(mux)
	mux.ServeHTTP(said, httptest.NewRequest(http.MethodPost, path, bytes.NewReader(question)))
	if said.Code != http.StatusOK {
		return errors.New(said.Body.String())
	}
	return json.Unmarshal(said.Body.Bytes(), answer)
}

// TestHistoryIsReadAcrossPeers: the store has compacted the history. One peer has its beginning, another its end, and none its middle.
func TestHistoryIsReadAcrossPeers(t *testing.T) {
	host := consensustest.NewNetwork().Open(t, "a", t.TempDir(), func(c *consensus.Config) { c.History.Bytes = 1 << 20 })
	consensustest.Found(t, host)
	archive := func() *Archive {
		a := &Archive{Dir: t.TempDir(), Replicas: host, Log: slog.New(slog.DiscardHandler)}
		a.SetLimits(ample)
		return a
	}
	early, own := archive(), archive()
	var moments []store.Revision
	var values [][]byte
	for i := range 60 {
		value := make([]byte, 300_000) // incompressible, so that responses are split
		_, _ = rand.Read(value)
		result, err := host.Propose(t.Context(), 1, store.Transaction{Ops: []store.Op{{Key: fmt.Sprint(feed.Pods, "n/", i%10), Value: value}}})
		if err != nil {
			t.Fatal(err)
		}
		switch moments, values = append(moments, result.Revision), append(values, value); {
		case i < 20:
			early.Keep()
		case i >= 40:
			own.Keep()
		}
	}
	early.SetLimits(Limits{}) // like a peer that has lost its replica: the archive stops growing, and is not trimmed
	r := &Reader{Host: host, Archive: own, Members: others{"early": early}, Calls: others{"early": early}}
	scope := Scope{Prefixes: []string{feed.Pods}}
	for _, i := range []int{9, 19, 45, 59} {
		if list, err := r.State(t.Context(), scope, moments[i]); err != nil || len(list) != 10 || !bytes.Equal(list[i%10].Value, values[i]) {
			t.Errorf("moment %d has %d keys: %v", i, len(list), err)
		}
	}
	var unknown Unknown
	if _, err := r.State(t.Context(), scope, moments[25]); !errors.As(err, &unknown) || unknown.Next.After(moments[40].Time()) {
		t.Errorf("the middle: %v", err)
	}
	if _, err := r.State(t.Context(), scope, store.At(time.Now().Add(-time.Hour))); !errors.As(err, &unknown) {
		t.Errorf("before the founding: %v", err)
	}
	changes, whole := r.Changes(t.Context(), scope, 0, moments[59], false)
	if n := len(changes); n < 40 || changes[19].Revision != moments[19] || changes[n-1].Revision != moments[59] || whole < moments[25] ||
		whole > moments[40] {
		t.Errorf("%d changes, whole from %d on; the moments are %v", n, whole, moments)
	}
}

// TestNeighbourIsReadFromAThinnedArchive reads as `peer undo` and the web UI do, from another peer.
func TestNeighbourIsReadFromAThinnedArchive(t *testing.T) {
	host := consensustest.NewNetwork().Open(t, "a", t.TempDir(), func(c *consensus.Config) { c.History.Bytes = 1 << 20 })
	consensustest.Found(t, host)
	log := slog.New(slog.DiscardHandler)
	other := &Archive{Dir: t.TempDir(), Replicas: host, Log: log}
	other.SetLimits(Limits{Age: ample.Age, Bytes: 2 << 20})
	write := func(op store.Op) store.Revision {
		result, err := host.Propose(t.Context(), 1, store.Transaction{Ops: []store.Op{op}})
		if err != nil {
			t.Fatal(err)
		}
		other.Keep()
		return result.Revision
	}
	quiet := object("configmaps", "quiet", "settings", "precious")
	before := write(quiet)
	last := write(store.Op{Key: quiet.Key, Delete: true})
	for round := range 30 {
		last = write(object("configmaps", "busy", "large", noise(round, 300_000)))
	}
	r := &Reader{Host: host, Archive: &Archive{Dir: t.TempDir(), Replicas: host, Log: log}, Members: others{"b": other}, Calls: others{"b": other}}
	scope := Scope{Prefixes: all, Namespace: "quiet"}
	if list, err := r.State(t.Context(), scope, before); err != nil || len(list) != 1 || string(list[0].Value) != "precious" {
		t.Errorf("the neighbour has %v: %v", list, err)
	}
	if _, err := r.State(t.Context(), Scope{Prefixes: all}, before); !errors.As(err, new(Unknown)) {
		t.Errorf("all namespaces: %v", err)
	}
	if list, whole, err := r.StateFor(t.Context(), "quiet", all, before); err != nil || whole || len(list) != 1 {
		t.Errorf("a view of the neighbour has %v, whole %t: %v", list, whole, err)
	}
	for namespace, complete := range map[string]bool{"quiet": true, "busy": false} {
		changes, whole := r.changes(t.Context(), Query{About: aboutChanges, Shard: 1, Prefixes: all, Namespace: namespace, Partial: true, At: last})
		if len(changes) < 2 || changes[0].Revision != before || (whole < before) != complete {
			t.Errorf("%s has %d changes, whole after %d", namespace, len(changes), whole)
		}
	}
}
