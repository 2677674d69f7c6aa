package records

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/rules/deadlines"
	"shoal/peer/health/crashlog"
)

// RestartTimeout is how long the cluster waits for a peer that was stopped on purpose, before its node counts as lost. Its pods keep running
// meanwhile, and a restart or an upgrade takes much less.
const RestartTimeout = deadlines.Restart

// MarkRestarting announces a restart: the meta leader waits RestartTimeout for the node.
func (r *Records) MarkRestarting(ctx context.Context, node string) error {
	_, err := r.announce(ctx, node, store.Transaction{})
	return err
}

// announce commits a transaction together with a restart announcement. If the transaction's own conditions fail, they come first in Result.Failed.
//
// The node's watchdog relies on the newest announcement, so each write names the revision that it replaces. A proposal that the network has delayed
// could otherwise restore an earlier expiry.
func (r *Records) announce(ctx context.Context, node string, tx store.Transaction) (store.Result, error) {
	key := restartingKeys + node
	replaced, err := r.RestartRevision(ctx, node)
	if err != nil {
		return store.Result{}, err
	}
	for {
		result, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{
			Conditions: append(slices.Clip(tx.Conditions), store.Condition{Key: key, Revision: replaced}),
			Ops:        append(slices.Clip(tx.Ops), store.Op{Key: key, Value: []byte(node), Expires: r.after(RestartTimeout)}),
		})
		if err != nil || result.OK || result.Failed[0].Key != key {
			return result, err
		}
		replaced = result.Failed[0].Mod
	}
}

// RestartRevision returns the revision of a node's restart announcement, or 0 if there is none.
func (r *Records) RestartRevision(ctx context.Context, node string) (store.Revision, error) {
	announcement, _, err := r.get(ctx, restartingKeys+node, consensus.Local)
	return announcement.Mod, err
}

// ClearRestarting withdraws one revision of a node's restart announcement, so that the node's next failure is detected without delay. It fails if
// the node has announced another restart since.
func (r *Records) ClearRestarting(ctx context.Context, node string, revision store.Revision) error {
	result, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{
		Conditions: []store.Condition{{Key: restartingKeys + node, Revision: revision}},
		Ops:        []store.Op{{Key: restartingKeys + node, Delete: true}},
	})
	if err == nil && !result.OK && result.Failed[0].Mod != 0 {
		return errAnnouncedAgain
	}
	return err
}

var errAnnouncedAgain = errors.New("the node has announced another restart")

// Restarting returns the names of the nodes that have announced a restart.
func (r *Records) Restarting(ctx context.Context) (map[string]bool, error) {
	return r.marked(ctx, restartingKeys)
}

// crashLasts is how long a crash report is valid: slightly longer than the interval between reports.
const crashLasts = 20 * time.Second

// MarkCrashing records that a node's peer fails to start, and why.
func (r *Records) MarkCrashing(ctx context.Context, node string, starts crashlog.Report) error {
	text, err := json.Marshal(starts)
	if err != nil {
		return err
	}
	return r.write(ctx, store.Op{Key: crashingKeys + node, Value: text, Expires: r.after(crashLasts)})
}

// Crashing returns the reports of the peers that fail to start, by node name.
func (r *Records) Crashing(ctx context.Context) (map[string]crashlog.Report, error) {
	list, err := r.list(ctx, crashingKeys, consensus.Local)
	if err != nil {
		return nil, err
	}
	reports := map[string]crashlog.Report{}
	for node, text := range list {
		var starts crashlog.Report
		if err := json.Unmarshal(text, &starts); err != nil {
			return nil, fmt.Errorf("record %s%s: %w", crashingKeys, node, err)
		}
		reports[node] = starts
	}
	return reports, nil
}

// Undialable says that a running peer could not be dialed at its advertised address.
type Undialable struct {
	Address netip.AddrPort `json:"address"`
	From    string         `json:"from"` // the name of the peer that has tried
	Error   string         `json:"error"`
}

// undialableLasts covers two further attempts.
const undialableLasts = 30 * time.Second

// MarkUndialable records a failed attempt to dial a peer.
func (r *Records) MarkUndialable(ctx context.Context, peerID string, failure Undialable) error {
	text, err := json.Marshal(failure)
	if err != nil {
		return err
	}
	return r.write(ctx, store.Op{Key: undialableKeys + peerID, Value: text, Expires: r.after(undialableLasts)})
}

// Undialable returns the recent failures, by peer ID.
func (r *Records) Undialable(ctx context.Context) (map[string]Undialable, error) {
	list, err := r.list(ctx, undialableKeys, consensus.Local)
	if err != nil {
		return nil, err
	}
	failures := map[string]Undialable{}
	for peerID, text := range list {
		var failure Undialable
		if err := json.Unmarshal(text, &failure); err != nil {
			return nil, fmt.Errorf("record %s%s: %w", undialableKeys, peerID, err)
		}
		failures[peerID] = failure
	}
	return failures, nil
}

// MarkAvoidLeading excludes a peer from leadership for a while, with the reason.
func (r *Records) MarkAvoidLeading(ctx context.Context, peerID, reason string, lasts time.Duration) error {
	return r.write(ctx, store.Op{Key: avoidKeys + peerID, Value: []byte(reason), Expires: r.after(lasts)})
}

// AvoidLeading returns the IDs of the peers that are excluded from leadership.
func (r *Records) AvoidLeading(ctx context.Context) (map[string]bool, error) {
	return r.marked(ctx, avoidKeys)
}

func (r *Records) after(lasts time.Duration) int64 { return r.now().Add(lasts).UnixMilli() }

func (r *Records) marked(ctx context.Context, prefix string) (map[string]bool, error) {
	list, err := r.list(ctx, prefix, consensus.Local)
	if err != nil {
		return nil, err
	}
	marked := make(map[string]bool, len(list))
	for name := range list {
		marked[name] = true
	}
	return marked, nil
}
