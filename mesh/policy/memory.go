package policy

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"sync"
)

// Memory is a Ruleset without a kernel: for simulation, and the meaning of the real one in a page.
type Memory struct {
	mu       sync.Mutex
	set      bool
	node     Node
	elements Elements
}

// Replace makes want the elements.
func (m *Memory) Replace(_ context.Context, node Node, want Elements) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.set, m.node, m.elements = true, node, want.Clone()
	return nil
}

// Apply changes the elements. Like the kernel it refuses to delete what is not there.
func (m *Memory) Apply(_ context.Context, c Changes) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.set {
		return errors.New("nothing is installed")
	}
	err := errors.Join(change(m.elements.Open, c.Delete.Open, c.Add.Open), change(m.elements.Groups, c.Delete.Groups, c.Add.Groups),
		change(m.elements.Guests, c.Delete.Guests, c.Add.Guests))
	for d := range directions {
		err = errors.Join(err,
			change(m.elements.Classes[d], c.Delete.Classes[d], c.Add.Classes[d]),
			change(m.elements.Ports[d], c.Delete.Ports[d], c.Add.Ports[d]),
			change(m.elements.Spans[d], c.Delete.Spans[d], c.Add.Spans[d]),
			change(m.elements.Ranges[d], c.Delete.Ranges[d], c.Add.Ranges[d]),
			change(m.elements.Closed[d], c.Delete.Closed[d], c.Add.Closed[d]))
	}
	return err
}

func change[K comparable, V any](all, deleted, added map[K]V) error {
	for key := range deleted {
		if _, there := all[key]; !there {
			return errors.New("an element to delete does not exist")
		}
		delete(all, key)
	}
	for key := range added {
		if _, there := all[key]; there {
			return errors.New("an element to add exists")
		}
	}
	maps.Copy(all, added)
	return nil
}

// Remove takes everything away.
func (m *Memory) Remove(context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.set, m.elements = false, Elements{}
	return nil
}

// Admits reports whether a new connection passes this node. Addresses are those after the translation of Services.
func (m *Memory) Admits(from, to netip.Addr, protocol Protocol, port uint16) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.set || m.elements.admit(m.node, from, to, protocol, port)
}

// Whole is true: nobody else has this memory.
func (m *Memory) Whole(context.Context) (bool, error) { return true, nil }

// Judge does nothing: there are no connections.
func (m *Memory) Judge(context.Context, Node, Elements) error { return nil }

var _ Ruleset = (*Memory)(nil)
