package local

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal/internal/failover"
)

const (
	// askEvery is how often the peer in use is asked whether it is there, while the page has something to ask.
	askEvery = 500 * time.Millisecond
	// headStart is how long it has before the others are asked, too. A host without power says nothing, and one whose peer is away takes the
	// connection.
	headStart   = time.Second
	lookTimeout = 5 * time.Second
	// maxAsked bounds the others that are asked at once.
	maxAsked = 8
)

// Peer is one that the page may go through.
type Peer struct {
	URL       *url.URL
	Transport http.RoundTripper
}

// Peers sends requests to one peer, and goes on with another when that is gone. Reads that were under way are repeated.
type Peers struct {
	all []Peer

	mu      sync.Mutex
	current *use
	asked   time.Time
	looking chan struct{} // closed when the look is over; nil if none is under way
	others  int           // where the next look at the others begins
}

// use is the time in which one peer is the one. Its context ends the requests to it.
type use struct {
	peer int
	ctx  context.Context
	end  context.CancelFunc
}

func newUse(peer int) *use {
	ctx, end := context.WithCancel(context.Background())
	return &use{peer, ctx, end}
}

// NewPeers begins with the first.
func NewPeers(all []Peer) *Peers { return &Peers{all: all, current: newUse(0)} }

func (p *Peers) inUse() *use {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.current
}

// RoundTrip implements http.RoundTripper.
func (p *Peers) RoundTrip(r *http.Request) (*http.Response, error) {
	for tries := 0; ; tries++ {
		u := p.inUse()
		response, err := p.send(u, r)
		if err == nil || r.Context().Err() != nil {
			return response, err
		}
		if p.inUse() == u {
			<-p.look(0)
		}
		switch moved := p.inUse().peer != u.peer; {
		case r.Method != http.MethodGet:
			return nil, errors.New("the connection to the peer was lost: check whether the change was applied, then retry")
		case !moved && p.inUse() != u:
			return nil, errors.New("no peer is reachable")
		case !moved && tries > 0, tries == len(p.all):
			return nil, fmt.Errorf("no peer is reachable: %w", err)
		}
	}
}

func (p *Peers) send(u *use, r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context())
	stop := context.AfterFunc(u.ctx, cancel)
	context.AfterFunc(ctx, func() { stop() })
	answered := make(chan struct{})
	defer close(answered)
	go func() {
		for {
			select {
			case <-answered:
				return
			case <-time.After(askEvery):
				p.look(askEvery)
			}
		}
	}()
	peer, out := p.all[u.peer], r.Clone(ctx)
	out.URL.Scheme, out.URL.Host = peer.URL.Scheme, peer.URL.Host
	out.URL.Path, out.URL.RawPath = strings.TrimSuffix(peer.URL.Path, "/")+r.URL.Path, ""
	return peer.Transport.RoundTrip(out)
}

// look finds out which peer to use, unless that was done within some time. Its channel is closed when it is known.
func (p *Peers) look(unlessWithin time.Duration) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.looking != nil || time.Since(p.asked) < unlessWithin {
		return p.looking
	}
	done, current, others := make(chan struct{}), p.current, p.others
	p.looking, p.others = done, others+maxAsked
	go func() {
		defer close(done)
		first, heard := p.firstReady(current.peer, others)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.looking, p.asked = nil, time.Now(); first != current.peer || !heard {
			p.current = newUse(first)
			current.end()
		}
	}()
	return done
}

// firstReady is the peer that says so first. If none does, as without a majority, it is one that at least says no, the current one before
// others. heard is false if all are silent.
func (p *Peers) firstReady(current, others int) (first int, heard bool) {
	ctx, cancel := context.WithTimeout(context.Background(), lookTimeout)
	defer cancel()
	candidates := []int{current}
	for n := range min(len(p.all), maxAsked) {
		if i := (others + n) % len(p.all); i != current {
			candidates = append(candidates, i)
		}
	}
	onlyCurrent := func(i int) time.Duration {
		if i == 0 {
			return headStart
		}
		return 0
	}
	speaks := make([]atomic.Bool, len(p.all))
	if first, found := failover.First(ctx, candidates, onlyCurrent, func(ctx context.Context, i int) bool {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.all[i].URL.JoinPath("readyz").String(), nil)
		var response *http.Response
		if err == nil {
			response, err = p.all[i].Transport.RoundTrip(request)
		}
		speaks[i].Store(err == nil)
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}); found {
		return first, true
	}
	for n := range speaks {
		if i := (current + n) % len(speaks); speaks[i].Load() {
			return i, true
		}
	}
	return current, false
}
