package adminserver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/health/problems"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/volume/agent"
	"shoal/placement/departure"
	"shoal/placement/replvol"
	"shoal/runtime/volumes"
)

// Departure is how this peer leaves its cluster for good.
type Departure struct {
	*Peer
	// LoseData lets the peer leave although claims have their data only on its host.
	LoseData bool
	// stays tells further pods that a drain leaves alone; may be nil.
	stays func(*corev1.Pod) bool
}

const (
	// leaveTimeout bounds how long a leaving peer waits until the others have taken over its pods, and again for its replicas.
	leaveTimeout = 5 * time.Minute
	// removeTimeout bounds the last step of a leave, which cannot be interrupted.
	removeTimeout = time.Minute
)

// Leave ends the membership: pods elsewhere, replicas elsewhere, and then its Node, its record and its identity gone.
func (d Departure) Leave(ctx context.Context, progress func(string)) error {
	var accept []departure.Reason
	if d.LoseData {
		accept = append(accept, departure.LocalClaim)
	}
	if err := d.handOver(ctx, accept, progress, func(ctx context.Context) error { return d.remove(ctx, progress) }); err != nil {
		return err
	}
	d.noteLocalVolumes(progress)
	progress("left the cluster")
	d.Process.End()
	return nil
}

// noteLocalVolumes says where the files stay that the cluster no longer reaches.
func (p *Peer) noteLocalVolumes(progress func(string)) {
	if dir := datadir.Dir(p.DataDir); dir.HasLocalVolumes() {
		places := append([]string{dir.LocalVolumes()}, volumes.LocalAt(dir.LocalVolumes()).Disks()...)
		progress("the files of local volumes stay on this host, in " + strings.Join(places, " and "))
	}
}

// handOver gives up blobs, pods, volume replicas and, last of all, votes. Then it calls finish.
func (d Departure) handOver(ctx context.Context, accept []departure.Reason, progress func(string), finish func(context.Context) error) error {
	r := &removal{Peer: d.Peer, peer: pki.PeerRecord{PeerID: d.Self.ID, Name: d.Self.Name, Witness: d.Witness}, accept: accept, cordon: true}
	votesAndFinish := func(ctx context.Context) error {
		if err := d.handOverVotes(ctx, r, progress); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		return finish(ctx)
	}
	if d.Witness {
		return r.run(ctx, progress, votesAndFinish)
	}
	return r.run(ctx, progress, func(ctx context.Context) (err error) {
		serving, err := d.serving()
		if err != nil {
			return err
		}
		serving.Node.Refuse("node is leaving the cluster")
		defer func() {
			if err == nil {
				return
			}
			serving.Node.Refuse("")
			if serving.Registry != nil {
				serving.Registry.Resume()
			}
		}()
		if err := d.handOverData(ctx, serving, r, progress); err != nil {
			return fmt.Errorf("%w; the peer stays in the cluster", err)
		}
		return votesAndFinish(ctx)
	})
}

// handOverData has no timeout for copying, as long as that makes progress.
func (d Departure) handOverData(ctx context.Context, serving *Serving, r *removal, progress func(string)) error {
	if serving.Registry != nil {
		if err := serving.Registry.HandOver(ctx, progress); err != nil {
			return fmt.Errorf("the registry's blobs could not be handed over: %w", err)
		}
	}
	draining, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := d.drain(draining, serving, progress); err != nil {
		return err
	}
	if !slices.ContainsFunc(d.volumeRecords(), func(v *replvol.Record) bool { return v.On(d.Self.ID) != nil }) {
		return nil
	}
	// A meta leader of 0.4 moves volume replicas only for the mark that also moves the votes.
	mixed, err := d.Records.MixedVersions(ctx)
	if err == nil && mixed {
		err = r.releaseVotes(ctx)
	}
	if err != nil {
		return err
	}
	return d.handOverCopies(ctx, progress)
}

// handOverCopies waits until the volume replicas here have been rebuilt elsewhere. One for which there is no other host is given up, unless it is
// the last.
func (d Departure) handOverCopies(ctx context.Context, progress func(string)) error {
	host, err := d.copies()
	if err != nil {
		return err
	}
	said := ""
	for since := time.Now(); ; {
		var left, lacking int
		for _, r := range host.Volumes.All() {
			own := r.On(d.Self.ID)
			if own == nil {
				continue
			}
			left++
			lacking += r.Lacking
			if !own.Dropped && !hasLastReplica(r, d.Self.ID, d.copyLives) && (!own.InSync || r.Short != "" && !r.RebuildQueued()) {
				next := r.Clone()
				next.Drop(next.On(d.Self.ID), d.Clock.Now())
				_, _ = host.Volumes.Write(ctx, next) // or the next time round
			}
		}
		if left == 0 {
			return nil
		}
		if now := fmt.Sprintf("%d volume replicas are still being moved, with %s to send", left, replvol.Bytes(int64(lacking)<<20)); now != said {
			said = now
			since = time.Now()
			progress(now)
		}
		if time.Since(since) > leaveTimeout || !pause(ctx) {
			return fmt.Errorf("%d volume replicas could not be moved (peer volume list)", left)
		}
	}
}

// handOverVotes checks again, because a host may have failed during the drain, or a pod may have got a volume here just before it.
func (d Departure) handOverVotes(ctx context.Context, r *removal, progress func(string)) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if _, err := d.checkLeave(ctx, d.Self.Name, progress, r.accept...); err != nil {
		return fmt.Errorf("%w; the peer stays in the cluster", err)
	}
	if peers, _ := d.Records.Peers(ctx); len(peers) == 3 { // only a note depends on them
		progress(problems.OneVote.Say())
	}
	progress("handing over shard replicas")
	if err := r.releaseVotes(ctx); err != nil {
		return fmt.Errorf("%w; the peer stays in the cluster", err)
	}
	return d.awaitNoReplicas(ctx, progress)
}

// awaitNoReplicas waits until no shard counts on this peer any more.
func (d Departure) awaitNoReplicas(ctx context.Context, progress func(string)) error {
	last := -1
	for {
		held := len(d.Host.HostedShards())
		if held == 0 {
			return nil
		}
		if held != last {
			progress(fmt.Sprintf("%d shard replicas are still being handed over", held))
			last = held
		}
		if !pause(ctx) {
			return fmt.Errorf("%d shard replicas could not be handed over (see `peer status`): %w; the peer stays in the cluster", held, ctx.Err())
		}
	}
}

// remove deletes this peer's Node and record. It continues if the caller goes away, because a retired node cannot resume.
func (d Departure) remove(ctx context.Context, progress func(string)) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	serving := d.serves.Load() // nil on a witness
	if serving != nil {
		progress("removing the node")
		serving.Node.Retire()
		err := records.Retry(ctx, d.Log, "delete this peer's Node", func(ctx context.Context) error {
			return deleteNode(ctx, serving.Client, d.Self.Name)
		})
		if err != nil {
			d.Process.Restart()
			return fmt.Errorf("the Node could not be deleted: %w; the peer restarts, and stays in the cluster", err)
		}
	}
	d.Process.Leave()
	err := records.Retry(ctx, d.Log, "remove this peer", func(ctx context.Context) error { return d.Records.RemovePeer(ctx, d.Self.ID, d.Self.Name) })
	if err != nil {
		progress(fmt.Sprintf("warning: the cluster has not confirmed the removal; if `peer status` still lists %s later, run: peer revoke %[1]s",
			d.Self.Name))
	}
	if err := d.Members.Leave(ctx); err != nil {
		d.Log.Warn("saying goodbye failed", "error", err)
	}
	if serving != nil {
		if err := serving.Node.Clear(ctx); err != nil {
			d.Log.Warn("could not stop the remaining pods", "error", err)
		}
	}
	return nil
}

func (p *Peer) copies() (*agent.Host, error) {
	serving, err := p.serving()
	switch {
	case err != nil:
		return nil, err
	case serving.Copies == nil:
		return nil, errors.New("this peer has no replicated volumes")
	case !serving.Copies.Volumes.Known():
		return nil, errors.New("the volumes cannot be read while the meta shard has no quorum (see `peer status`)")
	default:
		return serving.Copies, nil
	}
}

// volumeRecords are none where they are not known.
func (p *Peer) volumeRecords() []*replvol.Record {
	if host, err := p.copies(); err == nil {
		return host.Volumes.All()
	}
	return nil
}

func (p *Peer) copyLives(m *replvol.Member) bool {
	return m.Host == p.Self.ID || p.Members.IsAlive(m.Host)
}

func pause(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(200 * time.Millisecond):
		return true
	}
}
