package storelimit

import (
	"context"
	"maps"
	"sync"
	"time"

	"shoal/consensus/store"
	"shoal/peer/wire/setting"
	"shoal/peer/wire/storekey"
)

const (
	// maxAge is the age of a verdict at which a write starts a new measurement.
	maxAge = time.Second
	// measureTimeout bounds the read of the limit, and then that of the shards' sizes.
	measureTimeout = time.Second
	// A peer admits a 32nd of the limit between two measurements, or unlimitedBatch bytes while no limit is enforced.
	batches        = 32
	unlimitedBatch = 8 << 20
)

// automatic is the record of the automatic limit.
var automatic = setting.Record[Automatic]{Key: storekey.AutomaticStoreLimit}

// Read returns the limit in force.
func Read(ctx context.Context, records setting.Store) (Limit, error) {
	bytes, err := setting.StoreLimit.Get(ctx, records)
	switch {
	case err != nil || bytes == setting.NoStoreLimit:
		return Limit{}, err
	case bytes != setting.AutomaticStoreLimit:
		return Limit{Bytes: bytes, Enforced: bytes}, nil
	}
	record, err := automatic.Get(ctx, records)
	return Limit(record), err
}

// Store is the datastore. *consensus.Host implements it.
type Store interface {
	Shards() []uint64
	Voters(shard uint64) []string
	Usage(ctx context.Context, shard uint64) (usage store.Usage, known bool)
}

// Measure reads the sizes of the shards. It leaves out those that no replica reports.
func Measure(ctx context.Context, host Store) map[uint64]Shard {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	shards := map[uint64]Shard{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, id := range host.Shards() {
		asking.Go(func() {
			if usage, known := host.Usage(ctx, id); known {
				mu.Lock()
				defer mu.Unlock()
				shards[id] = Shard{Usage: usage, Peers: host.Voters(id)}
			}
		})
	}
	asking.Wait()
	return shards
}

// Adjust updates the automatic limit for the memory of the smallest full peer, in bytes. A first or lower limit is enforced only once every
// shard's size is known, and no peer is nearly full under it. The meta leader calls Adjust periodically.
func Adjust(ctx context.Context, host Store, records setting.Store, smallest int64) error {
	stored, err := automatic.Get(ctx, records)
	if err != nil {
		return err
	}
	next := stored.WithMemory(smallest)
	if next.Enforced != next.Bytes {
		shards := Measure(ctx, host)
		if len(shards) == len(host.Shards()) && !NearlyFull(Judge(shards, 0).Fullest, next.Bytes) {
			next.Enforced = next.Bytes
		}
	}
	if next == stored {
		return nil
	}
	return automatic.Change(ctx, records, func(record *Automatic) { *record = next })
}

// Meter checks one API server's writes against the limit. It measures only while it is asked, so an idle peer sends no requests. If the
// limit or a shard's size cannot be read, the last known value applies.
type Meter struct {
	host    Store
	records setting.Store

	mu       sync.Mutex
	limit    int64
	shards   map[uint64]Shard
	verdict  Verdict
	measured time.Time
	// admitted are the bytes that were admitted since the last measurement began.
	admitted int64
	// measuring is closed when the current measurement ends. It is nil if none runs.
	measuring chan struct{}
}

// NewMeter starts nothing in the background.
func NewMeter(host Store, records setting.Store) *Meter {
	return &Meter{host: host, records: records, shards: map[uint64]Shard{}}
}

// Admit returns a *Refusal if the namespace must not grow by that many bytes.
//
// A write waits for a new measurement only if a stale verdict would refuse it, or if this peer has admitted much since the last one.
func (m *Meter) Admit(ctx context.Context, namespace string, bytes int64) error {
	m.mu.Lock()
	batch := m.limit / batches
	if m.limit == 0 {
		batch = unlimitedBatch
	}
	stale := time.Since(m.measured) >= maxAge
	mustWait := m.admitted > batch || stale && m.verdict.Refused[namespace] != nil
	var measured <-chan struct{}
	if stale || mustWait {
		measured = m.refresh(ctx)
	}
	m.mu.Unlock()
	if mustWait {
		await(ctx, measured)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if refusal := m.verdict.Refused[namespace]; refusal != nil {
		return refusal
	}
	m.admitted += bytes
	return nil
}

// Full returns the shards on peers that are above the limit. The caller must not modify the result.
func (m *Meter) Full(ctx context.Context) map[uint64]bool {
	m.mu.Lock()
	if time.Since(m.measured) >= maxAge {
		measured := m.refresh(ctx)
		m.mu.Unlock()
		await(ctx, measured)
		m.mu.Lock()
	}
	defer m.mu.Unlock()
	return m.verdict.Full
}

func await(ctx context.Context, done <-chan struct{}) {
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// refresh starts a measurement unless one runs, and returns the channel that its end closes. The caller holds mu.
func (m *Meter) refresh(ctx context.Context) <-chan struct{} {
	if m.measuring == nil {
		m.measuring = make(chan struct{})
		go m.update(context.WithoutCancel(ctx), m.limit, m.admitted)
	}
	return m.measuring
}

// update measures, and replaces the verdict. limit and admitted are the meter's values at the start.
func (m *Meter) update(ctx context.Context, limit, admitted int64) {
	reading, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	if current, err := Read(reading, m.records); err == nil {
		limit = current.Enforced
	}
	var shards map[uint64]Shard
	if limit != 0 {
		shards = Measure(ctx, m.host)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.Copy(m.shards, shards)
	m.limit = limit
	m.verdict = Judge(m.shards, limit)
	m.measured = time.Now()
	m.admitted -= admitted
	close(m.measuring)
	m.measuring = nil
}
