package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus"
	"shoal/internal/warning"
	"shoal/peer/health/problems"
	"shoal/peer/host/datadir"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
	"shoal/placement/departure"
)

// GuestDeparture is how this guest leaves its cluster.
type GuestDeparture struct {
	Service
	// LoseData is Departure.LoseData.
	LoseData bool
}

// Leave drains the guest and has its feeder remove it from the cluster.
func (g GuestDeparture) Leave(ctx context.Context, progress func(string)) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	serving, err := g.Serving()
	if err != nil {
		return err
	}
	if !g.Feeder.Connected() {
		return fmt.Errorf("%s; nothing was changed. To remove the guest anyway, run `peer revoke %s` on a full peer",
			problems.NoFeeder.Say(), g.Self.Name)
	}
	if err := g.checkLocalVolumes(ctx, progress); err != nil {
		return err
	}
	if err := g.drainOrRevert(ctx, serving, progress); err != nil {
		return fmt.Errorf("%w; the guest stays in the cluster", err)
	}
	ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), removeTimeout) // a retired node cannot resume
	defer cancel()
	progress("removing the node")
	serving.Node.Retire()
	if err := g.Feeder.Post(ctx, noderpc.GuestLeavePath, struct{}{}, &struct{}{}); err != nil {
		return fmt.Errorf("the guest is drained, but was not removed: %w; run the command again", err)
	}
	g.Process.Leave()
	if err := serving.Node.Clear(ctx); err != nil {
		g.Log.Warn("could not stop the remaining pods", "error", err)
	}
	g.noteLocalVolumes(progress)
	progress("left the cluster")
	g.Process.End()
	return nil
}

// checkLocalVolumes asks the feeder, because a guest cannot list volumes.
func (g GuestDeparture) checkLocalVolumes(ctx context.Context, progress func(string)) error {
	var verdict departure.Verdict
	if err := g.Feeder.Post(ctx, noderpc.GuestDeparturePath, struct{}{}, &verdict); err != nil && datadir.Dir(g.DataDir).HasLocalVolumes() {
		message := fmt.Sprintf("this host has local volumes, and the cluster did not say whether claims use them: %v", err)
		verdict.Findings = []departure.Finding{{Reason: departure.LocalClaim, Severity: departure.Wait, Message: message}}
	}
	if g.LoseData {
		verdict = verdict.Accept(departure.LocalClaim)
	}
	if err := verdict.Err(); err != nil {
		return refusal(verdict, err)
	}
	for _, finding := range verdict.With(departure.Warn) {
		progress(warning.Relayed.Linef("%s", finding.Message))
	}
	return nil
}

// drainOrRevert cordons and drains the node. It uncordons the node if the drain fails, unless the node was cordoned before.
func (g GuestDeparture) drainOrRevert(ctx context.Context, serving *Serving, progress func(string)) error {
	nodes := serving.Client.CoreV1().Nodes()
	before, unread := nodes.Get(ctx, g.Self.Name, metav1.GetOptions{})
	serving.Node.Refuse("node is leaving the cluster")
	_, err := nodes.Patch(ctx, g.Self.Name, types.StrategicMergePatchType, []byte(`{"spec":{"unschedulable":true}}`), metav1.PatchOptions{})
	if err != nil {
		err = fmt.Errorf("cordoning the node: %w", err)
	} else {
		err = Departure{Service: g.Service}.drain(ctx, serving, progress)
	}
	if err == nil || apierrors.IsNotFound(err) {
		return nil
	}
	serving.Node.Refuse("")
	if unread != nil || before.Spec.Unschedulable {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	_, failed := nodes.Patch(ctx, g.Self.Name, types.StrategicMergePatchType, []byte(`{"spec":{"unschedulable":null}}`), metav1.PatchOptions{})
	if failed != nil {
		return fmt.Errorf("%w; the node is still cordoned (peer uncordon %s)", err, g.Self.Name)
	}
	return err
}

// CheckGuestLeave serves noderpc.GuestDeparturePath. A guest learns only of its own volumes.
func (d Departure) CheckGuestLeave(r *http.Request, _ struct{}) (departure.Verdict, error) {
	serving, err := d.Serving()
	if err != nil {
		return departure.Verdict{}, err
	}
	guest, found := d.Guests.ByID(transport.Caller(r))
	if !found {
		return departure.Verdict{}, errors.New("the caller is not a guest of this cluster")
	}
	cluster := departure.Cluster{Hosts: []departure.Host{{ID: guest.PeerID, Name: guest.Name, Guest: true}}}
	cluster.Local, err = localVolumesOn(r.Context(), serving.Client, guest.Name)
	return departure.Check(cluster, guest.PeerID, departure.Leave), err
}

// LetGuestLeave serves noderpc.GuestLeavePath. It responds before it removes the guest's record, because that closes the guest's connections.
// Both steps are in one call: with its Node gone and its record left, a guest could come back without the taints that it was given.
func (d Departure) LetGuestLeave(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, io.LimitReader(r.Body, 1<<10))
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), time.Minute)
	defer cancel()
	serving, err := d.Serving()
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	guest, found, err := d.Records.Guest(ctx, transport.Caller(r), consensus.Linearizable)
	if err == nil && !found {
		err = errors.New("the caller is not a guest of this cluster")
	}
	if err == nil {
		err = serving.Client.CoreV1().Nodes().Delete(ctx, guest.Name, metav1.DeleteOptions{})
	}
	if err != nil && !apierrors.IsNotFound(err) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Length", "2")
	_, _ = io.WriteString(w, "{}") // the guest is removed whether it hears that or not
	_ = http.NewResponseController(w).Flush()
	err = records.Retry(ctx, d.Log, "remove a guest", func(ctx context.Context) error { return d.Records.RemovePeer(ctx, guest.PeerID, guest.Name) })
	if err != nil {
		d.Log.Warn("a guest has left, but its record remains until the meta leader removes it", "guest", guest.Name, "error", err)
	}
}
