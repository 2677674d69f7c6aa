package consensus

import (
	"context"
	"sync"
)

// lifetime tracks a host's goroutines and its shutdown.
type lifetime struct {
	// ctx is canceled when the host stops. It stays live while the host transfers its leaderships.
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	closing bool
	loops   sync.WaitGroup
}

func newLifetime(ctx context.Context) *lifetime {
	l := &lifetime{}
	l.ctx, l.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return l
}

// begin starts each loop in a goroutine that wait waits for. It returns false once the shutdown has begun.
func (l *lifetime) begin(loops ...func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return false
	}
	for _, loop := range loops {
		l.loops.Go(loop)
	}
	return true
}

// serve is begin for work on requests, which continues during the shutdown. It returns false only once ctx is canceled.
func (l *lifetime) serve(f func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return false
	}
	l.loops.Go(f)
	return true
}

// close makes further calls of begin fail. It returns false if the shutdown had already begun.
func (l *lifetime) close() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	was := l.closing
	l.closing = true
	return !was
}

// end cancels ctx under the mutex, so that each goroutine is either refused or waited for.
func (l *lifetime) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closing = true
	l.cancel()
}

func (l *lifetime) wait() { l.loops.Wait() }

// signal is a broadcast that wakes all current waiters.
type signal struct {
	mu sync.Mutex
	c  chan struct{}
}

func (s *signal) wait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.c == nil {
		s.c = make(chan struct{})
	}
	return s.c
}

func (s *signal) broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}
