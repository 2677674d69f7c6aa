package bootstrap

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"shoal/peer/ops/uninstall"
	"shoal/peer/state/records"
)

// A host that starts without the others, as after a power cut, must run its pods before there is a majority. What it needs for that is written once
// in the cluster's life, or in the peer's, and stands in host.json.

const (
	// timeout is how long a majority is waited for before this host goes on by itself, and timeoutAlone how long once it has done so.
	timeout, timeoutAlone = 4 * time.Second, 100 * time.Millisecond
)

// recall asks a majority until it answers. Where this host has noted the answer, it does so for a moment only. sure is false if the note had to do.
func recall[T any](ctx context.Context, e *Entry, what string, noted T, known bool,
	ask func(context.Context) (T, error)) (answer T, sure bool, err error) {
	try := func(ctx context.Context) error {
		return records.Retry(ctx, e.log, what, func(ctx context.Context) (err error) {
			answer, err = ask(ctx)
			return err
		})
	}
	if !known {
		err := try(ctx)
		return answer, err == nil, err
	}
	limit := timeout
	if e.alone {
		limit = timeoutAlone
	}
	bounded, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := try(bounded); err == nil || bounded.Err() == nil || ctx.Err() != nil {
		return answer, err == nil, err
	}
	if !e.alone {
		e.log.Warn("the cluster has no reachable quorum: this host continues with its last known state", "could not", what)
	}
	e.alone = true
	return noted, false, nil
}

// noted is what this host knew when its node ran last; false if it never did.
func (e *Entry) noted() (uninstall.Host, bool) {
	if e.Config.Machine.Simulated() || e.Start != Resuming {
		return uninstall.Host{}, false
	}
	host := uninstall.Noted(e.Config.DataDir)
	return host, host.Range.IsValid()
}

// Second are the cluster's IPv6 ranges, if it has any.
func (e *Entry) Second(ctx context.Context, r *records.Records) (records.Second, error) {
	host, known := e.noted()
	second, sure, err := recall(ctx, e, "read the cluster's IPv6 CIDRs", records.Second{Pods: host.SecondPods, Services: host.SecondServices},
		known, r.Second)
	if err == nil && sure {
		err = e.NoteHost(second)
	}
	return second, err
}

// PodRange is that of this host's pods.
func (e *Entry) PodRange(ctx context.Context, r *records.Records) (netip.Prefix, error) {
	host, known := e.noted()
	own, sure, err := recall(ctx, e, "take a pod range", host.Range, known, func(ctx context.Context) (netip.Prefix, error) {
		return e.takeRange(ctx, r)
	})
	if err == nil && sure && !e.Config.Machine.Simulated() {
		err = uninstall.NoteRange(e.Config.DataDir, own)
	}
	return own, err
}

func (e *Entry) takeRange(ctx context.Context, r *records.Records) (netip.Prefix, error) {
	if state := e.Self.GuestState(); state != nil {
		return state.PodRange, nil
	}
	return r.PodRange(ctx, e.Self.ID, e.Self.Cluster().ClusterCIDR)
}

// Confirm returns when a majority has answered, with an error if this host has gone on by something that is not so any more.
func (e *Entry) Confirm(ctx context.Context, r *records.Records) error {
	if !e.alone {
		return nil
	}
	host, _ := e.noted()
	var second records.Second
	var own netip.Prefix
	err := records.Retry(ctx, e.log, "reach a quorum", func(ctx context.Context) (err error) {
		if second, err = r.Second(ctx); err == nil {
			own, err = e.takeRange(ctx, r)
		}
		return err
	})
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return err
	case own != host.Range || second.Pods != host.SecondPods || second.Services != host.SecondServices:
		return fmt.Errorf("this host started without quorum with the pod CIDR %s, and the cluster assigns it %s: the peer must "+
			"restart", host.Range, own)
	}
	e.log.Info("the cluster has quorum again")
	return nil
}
