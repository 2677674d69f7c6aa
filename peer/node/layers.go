package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

const (
	// sourceTimeout bounds a request for a layer's source, and heldTimeout a request whether a peer has a layer.
	sourceTimeout = 2 * time.Second
	heldTimeout   = 300 * time.Millisecond
	// layerAsked is how many peers are probed for a layer that was not requested recently.
	layerAsked = 16
	// layerReaders is how many peers download a layer from the same peer. They serve it to further peers while it is still arriving.
	layerReaders = 4
	// layerRemembered is how long the holders of a layer are remembered after the last request for it.
	layerRemembered = time.Minute
)

// layerStore is a container runtime that shares its layers.
type layerStore interface {
	HasLayer(ctx context.Context, digest string) bool
	ServeLayer(w http.ResponseWriter, r *http.Request, digest string)
}

// layers locates image layers on other nodes. For each layer, one live peer, chosen by rendezvous hashing of the digest, tracks which peers
// have the layer. So when many nodes pull an image at once, only one fetches each layer from the registry. A digest here is the runtime's
// key for a layer, which includes the layer's registry.
type layers struct {
	self    string
	members Members
	calls   *noderpc.Client

	mu   sync.Mutex
	held map[string]*holders
	// without are the peers that share no layers, such as witnesses.
	without map[string]bool
}

// holders are the peers that have a layer or are fetching it, in order of arrival.
type holders struct {
	mu    sync.Mutex // held while other peers are probed
	peers []string
	asked time.Time // the last request; guarded by layers.mu
}

// source adds a peer and returns the peer that it should download from. The first peer gets "", which means the registry. Each later peer
// gets an earlier one, in a tree in which no peer serves more than layerReaders others.
func (h *holders) source(peer string) string {
	if slices.Contains(h.peers, peer) {
		return "" // a repeated request: the first source has failed
	}
	h.peers = append(h.peers, peer)
	if len(h.peers) == 1 {
		return ""
	}
	return h.peers[(len(h.peers)-2)/layerReaders]
}

// byDigest sorts peers by rendezvous hash for a layer. The relative order of two peers is the same everywhere, whichever other peers are listed.
func byDigest(peers []string, digest string) []string {
	rank := func(peer string) string {
		sum := sha256.Sum256([]byte(digest + " " + peer))
		return string(sum[:])
	}
	sorted := slices.Clone(peers)
	slices.SortFunc(sorted, func(a, b string) int { return strings.Compare(rank(a), rank(b)) })
	return sorted
}

// others returns the live peers that share layers, including this one, sorted by byDigest.
func (l *layers) others(digest string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return byDigest(slices.DeleteFunc(slices.Clone(l.members.Alive()), func(peer string) bool { return l.without[peer] }), digest)
}

// post sends a request to a peer. A peer that does not serve it, such as a witness, is excluded from later requests.
func (l *layers) post(ctx context.Context, peer, path, digest string, answer any) error {
	err := l.calls.Post(ctx, peer, path, noderpc.LayerRequest{Digest: digest}, answer)
	if errors.Is(err, noderpc.ErrUnknownCall) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.without == nil {
			l.without = map[string]bool{}
		}
		l.without[peer] = true
	}
	return err
}

// open is containerd.Config.Neighbours.
func (l *layers) open(ctx context.Context, digest string) (io.ReadCloser, error) {
	asking, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	var from noderpc.LayerSource
	for _, keeper := range l.others(digest) {
		if keeper == l.self {
			from.PeerID = l.source(asking, nil, l.self, digest)
			break
		}
		err := l.post(asking, keeper, noderpc.LayerSourcePath, digest, &from)
		if err == nil {
			break
		}
		if !errors.Is(err, noderpc.ErrUnknownCall) {
			return nil, err
		}
	}
	if from.PeerID == "" || from.PeerID == l.self {
		return nil, nil
	}
	return l.calls.Layer(ctx, from.PeerID, digest)
}

// source chooses the source for a peer that is about to fetch a layer. own is this peer's layer store, or nil if this peer is the requester.
func (l *layers) source(ctx context.Context, own layerStore, peer, digest string) string {
	one := l.holders(digest, time.Now())
	one.mu.Lock()
	defer one.mu.Unlock()
	if one.peers == nil {
		one.peers = l.find(ctx, own, peer, digest)
	}
	from := one.source(peer)
	if from != "" && !slices.Contains(l.members.Alive(), from) {
		return ""
	}
	return from
}

// holders returns the holders of a layer, and drops the entries of layers that were not requested recently.
func (l *layers) holders(digest string, now time.Time) *holders {
	l.mu.Lock()
	defer l.mu.Unlock()
	for other, one := range l.held {
		if now.Sub(one.asked) > layerRemembered {
			delete(l.held, other)
		}
	}
	if l.held == nil {
		l.held = map[string]*holders{}
	}
	one := l.held[digest]
	if one == nil {
		one = &holders{}
		l.held[digest] = one
	}
	one.asked = now
	return one
}

// find probes up to layerAsked peers other than asker concurrently, and returns those that have the layer.
func (l *layers) find(ctx context.Context, own layerStore, asker, digest string) []string {
	ctx, cancel := context.WithTimeout(ctx, heldTimeout)
	defer cancel()
	peers := slices.DeleteFunc(l.others(digest), func(peer string) bool { return peer == asker })
	peers = peers[:min(len(peers), layerAsked)]
	has := make([]bool, len(peers))
	var all sync.WaitGroup
	for i, peer := range peers {
		all.Go(func() {
			if peer == l.self {
				has[i] = own.HasLayer(ctx, digest)
				return
			}
			var answer noderpc.LayerHeld
			has[i] = l.post(ctx, peer, noderpc.LayerHeldPath, digest, &answer) == nil && answer.Held
		})
	}
	all.Wait()
	found := []string{}
	for i, peer := range peers {
		if has[i] {
			found = append(found, peer)
		}
	}
	return found
}

// layerServer shares the layers of this node.
type layerServer struct {
	*layers
	store layerStore
}

// handle registers the handlers for other peers' layer requests.
func (l layerServer) handle(mux *http.ServeMux) {
	mux.Handle("POST "+noderpc.LayerSourcePath, noderpc.Handler(func(r *http.Request, in noderpc.LayerRequest) (noderpc.LayerSource, error) {
		return noderpc.LayerSource{PeerID: l.source(r.Context(), l.store, transport.Caller(r), in.Digest)}, nil
	}))
	mux.Handle("POST "+noderpc.LayerHeldPath, noderpc.Handler(func(r *http.Request, in noderpc.LayerRequest) (noderpc.LayerHeld, error) {
		return noderpc.LayerHeld{Held: l.store.HasLayer(r.Context(), in.Digest)}, nil
	}))
	mux.HandleFunc("GET "+noderpc.LayerContentPath, func(w http.ResponseWriter, r *http.Request) {
		l.store.ServeLayer(w, r, r.URL.Query().Get("digest"))
	})
}
