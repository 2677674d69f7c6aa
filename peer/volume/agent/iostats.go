package agent

import (
	"context"
	"time"

	"shoal/runtime/replvol/control"
)

// ioQueryTimeout bounds how long a scrape waits for the volume server.
const ioQueryTimeout = 2 * time.Second

// ioQuery collects the volume server's response to [control.Order.QueryIO].
type ioQuery struct {
	stats map[string]*control.IOStats
	done  chan struct{}
}

// IOStats returns the counters of the volumes that are attached on this node, by name. It returns
// an error if the server does not respond in time.
func (h *Host) IOStats(ctx context.Context) (map[string]*control.IOStats, error) {
	query := &ioQuery{stats: map[string]*control.IOStats{}, done: make(chan struct{})}
	h.mu.Lock()
	if h.server == nil {
		h.mu.Unlock()
		return nil, nil
	}
	h.lastIOQuery++
	serial := h.lastIOQuery
	h.ioQueries[serial] = query
	err := h.send(control.Order{QueryIO: serial})
	h.mu.Unlock()
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.ioQueries, serial)
	}()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, ioQueryTimeout)
	defer cancel()
	select {
	case <-query.done:
		return query.stats, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// noteIO handles one message of the response to an I/O query. Overlapping queries share the counters.
func (h *Host) noteIO(r *control.Report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endPing()
	if r.IO != nil {
		for _, query := range h.ioQueries {
			query.stats[r.Volume] = r.IO
		}
	} else if query := h.ioQueries[r.IOReported]; query != nil {
		delete(h.ioQueries, r.IOReported)
		close(query.done)
	}
}
