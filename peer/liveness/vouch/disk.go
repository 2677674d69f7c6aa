package vouch

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"shoal/internal/sleep"
	"shoal/internal/sysmon"
	"shoal/peer/pki"
)

const (
	// probeWait is how long a request waits for the probe of the disk. The first request must arrive while the lease lasts, so the result of a
	// slower probe goes into a later one.
	probeWait = 100 * time.Millisecond
	// preloadEvery is how often the addresses are read in advance. The identity, which costs more, is read every identityRounds times.
	preloadEvery   = 4 * time.Second
	identityRounds = 15
)

// diskError returns the error of a synced write to the data directory if the disk has failed, and otherwise "". Pods work on beside a full or slow
// disk.
func (v *Voucher) diskError() string {
	if v.probing.CompareAndSwap(false, true) {
		done := make(chan struct{})
		go func() {
			defer close(done)
			defer v.probing.Store(false)
			if err := v.Data.Probe(); errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EROFS) {
				v.diskFailure.Store(err.Error())
			} else {
				v.diskFailure.Store("")
			}
		}()
		select {
		case <-done:
		case <-time.After(probeWait):
		}
	}
	failure, _ := v.diskFailure.Load().(string)
	return failure
}

// Preload keeps what Run needs from the data directory in memory until ctx ends, so that Run can report the loss of that directory.
func (v *Voucher) Preload(ctx context.Context) {
	for round := 0; ; round++ {
		if round%identityRounds == 0 {
			_, _ = v.identity() // Run reports the error
		}
		v.seeds()
		if sleep.For(ctx, sysmon.Together(preloadEvery)) != nil {
			return
		}
	}
}

// identity reads the peer's identity, or returns the last one that was readable.
func (v *Voucher) identity() (*pki.Peer, error) {
	self, err := pki.Load(string(v.Data), time.Now())
	if err == nil {
		v.lastIdentity.Store(self)
	} else if last := v.lastIdentity.Load(); last != nil && !errors.Is(err, fs.ErrNotExist) { // a peer that has left has no identity
		return last, nil
	}
	return self, err
}

// seeds reads the other peers' addresses, or returns the last ones that were readable.
func (v *Voucher) seeds() []string {
	if seeds := v.Data.Seeds(); seeds != nil {
		v.lastSeeds.Store(seeds)
	}
	seeds, _ := v.lastSeeds.Load().([]string)
	return slices.Clone(seeds)
}
