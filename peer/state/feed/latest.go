package feed

import "sync"

// Latest is a value that one loop sets and others follow. The zero value is unset.
type Latest[T any] struct {
	mu      sync.Mutex
	value   T
	version int
	queues  map[*Queue]struct{}
}

// Set replaces the value and wakes all followers. The value is shared, and must not be changed afterwards.
func (l *Latest[T]) Set(value T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.value = value
	l.version++
	for queue := range l.queues {
		queue.Wake()
	}
}

// Get returns the value and its version, which is 0 before the first Set.
func (l *Latest[T]) Get() (value T, version int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.value, l.version
}

// Follow makes every Set wake the queue, until the returned function is called.
func (l *Latest[T]) Follow(queue *Queue) (end func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.queues == nil {
		l.queues = map[*Queue]struct{}{}
	}
	l.queues[queue] = struct{}{}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.queues, queue)
	}
}
