package adminserver

import (
	"cmp"
	"net/http"
	"time"

	"shoal/consensus"
	"shoal/peer/liveness/vouch"
	"shoal/peer/state/records"
	"shoal/peer/state/setting"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

// Vouched has the cluster wait for peers whose process is away while their host lives.
type Vouched struct{ *Peer }

// Handle answers the hosts that say so.
func (v Vouched) Handle(calls *http.ServeMux) {
	calls.Handle("POST "+vouch.Path, noderpc.Handler(v.wait))
}

func (v Vouched) wait(r *http.Request, asked vouch.Request) (vouch.Answer, error) {
	settings, err := setting.Replication.Get(r.Context(), v.Records)
	if err != nil {
		return vouch.Answer{}, err
	}
	node := v.NameOf(transport.Caller(r))
	if transport.CallerIsGuest(r) {
		record, found, err := v.Records.Guest(r.Context(), transport.Caller(r), consensus.Local)
		if err != nil || !found {
			return vouch.Answer{}, cmp.Or(err, records.ErrNotGuest)
		}
		node, asked.Report = record.Name, asked.Printable()
	}
	if asked.Explains() {
		if err := v.Records.MarkCrashing(r.Context(), node, asked.Report); err != nil {
			return vouch.Answer{}, err
		}
	}
	if extended, err := v.Records.MarkVouched(r.Context(), node, asked.Away <= settings.GracePeriod); !extended {
		return vouch.Answer{}, err
	}
	if asked.Away < time.Second { // it asks again and again
		v.Log.Info("a peer's process is down, but its host is alive: waiting for the restart", "peer", node, "at most", settings.GracePeriod)
	}
	return vouch.Answer{Lasts: records.RestartTimeout}, nil
}
