package podnet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"shoal/mesh/drift"
)

// Memory is an in-memory Links for simulation. Like a kernel, one Memory outlives the Networks that are opened on it.
type Memory struct {
	mu   sync.Mutex
	node Node
	pods map[string]Attachment
}

// Setup records the node.
func (m *Memory) Setup(_ context.Context, n Node) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.node = n
	if m.pods == nil {
		m.pods = map[string]Attachment{}
	}
	return nil
}

// Attach records an attachment. It refuses one whose namespace, IP or pod is already attached.
func (m *Memory) Attach(_ context.Context, a Attachment) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pods == nil {
		return errors.New("the pod network is not set up")
	}
	for _, other := range m.pods {
		if other.NetNS == a.NetNS || other.IP == a.IP || other.PodUID == a.PodUID {
			return fmt.Errorf("pod %s at %s in %s is there already", other.PodUID, other.IP, other.NetNS)
		}
	}
	m.pods[a.PodUID] = a
	return nil
}

// SetMTU does nothing: there are no packets.
func (m *Memory) SetMTU(context.Context, Attachment) (bool, error) { return false, nil }

// Detach removes an attachment.
func (m *Memory) Detach(_ context.Context, podUID string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.pods, podUID)
	return nil
}

// Existing lists the attachments, sorted by pod UID.
func (m *Memory) Existing(context.Context) ([]Attachment, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := slices.Collect(maps.Values(m.pods))
	slices.SortFunc(out, func(a, b Attachment) int { return strings.Compare(a.PodUID, b.PodUID) })
	for i := range out {
		out[i].NetNS, out[i].MTU = "", 0
	}
	return out, nil
}

// Restore does nothing: no other process can change this state.
func (m *Memory) Restore(context.Context, drift.Change) ([]string, error) { return nil, nil }

// Damaged returns no attachments.
func (m *Memory) Damaged(context.Context, []Attachment) ([]Attachment, error) { return nil, nil }

// Repair does nothing.
func (m *Memory) Repair(context.Context, Attachment) (string, error) { return "", nil }

// Teardown discards the node and all attachments.
func (m *Memory) Teardown(context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.node, m.pods = Node{}, nil
	return nil
}

var _ Links = (*Memory)(nil)
