package records

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/health/alerts"
	"shoal/peer/ops/console/page"
	"shoal/peer/pki"
)

// The records of alerts and of the web UI.
const (
	toldKey   = "/shoal/alerts"
	startsKey = "/shoal/alert-starts"
	linkKeys  = "/shoal/links/"
)

// Told reads from the local replica which alerts have been notified.
func (r *Records) Told(ctx context.Context) (told alerts.Told, err error) {
	_, err = r.read(ctx, toldKey, consensus.Local, &told)
	return told, err
}

// NoteTold replaces the record that Told reads.
func (r *Records) NoteTold(ctx context.Context, told alerts.Told) error {
	return change(ctx, r, toldKey, func(record *alerts.Told) { *record = told })
}

// AlertStarts reads when the current conditions began, from the local replica.
func (r *Records) AlertStarts(ctx context.Context) (starts alerts.Starts, err error) {
	_, err = r.read(ctx, startsKey, consensus.Local, &starts)
	return starts, err
}

// NoteAlertStarts replaces that record. It expires, because a peer that takes over much later must not trust it.
func (r *Records) NoteAlertStarts(ctx context.Context, starts alerts.Starts) error {
	value, err := json.Marshal(starts)
	if err != nil {
		return err
	}
	return r.write(ctx, store.Op{Key: startsKey, Value: value, Delete: len(starts) == 0, Expires: r.after(alerts.StartsLifetime)})
}

// linkKey hashes the code, so that read access to the store does not reveal it.
func linkKey(code string) string {
	sum := sha256.Sum256([]byte(code))
	return linkKeys + hex.EncodeToString(sum[:])
}

// AddLink stores a single-use code that can be exchanged for a session.
func (r *Records) AddLink(ctx context.Context, code string, session pki.Session) error {
	value, err := json.Marshal(session)
	if err != nil {
		return err
	}
	return r.write(ctx, store.Op{Key: linkKey(code), Value: value, Expires: r.now().Add(page.LinkLife).UnixMilli()})
}

// UseLink exchanges a code for its session. Errors: page.ErrLinkUsed, and those of the store.
func (r *Records) UseLink(ctx context.Context, code string) (session pki.Session, err error) {
	kv, found, err := r.get(ctx, linkKey(code), consensus.Linearizable)
	if err != nil {
		return session, err
	}
	if !found || kv.Expires <= r.now().UnixMilli() {
		return session, page.ErrLinkUsed
	}
	result, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{
		Conditions: []store.Condition{{Key: kv.Key, Revision: kv.Mod}}, Ops: []store.Op{{Key: kv.Key, Delete: true}},
	})
	if err != nil {
		return session, err
	}
	if !result.OK {
		return session, page.ErrLinkUsed
	}
	return session, json.Unmarshal(kv.Value, &session)
}
