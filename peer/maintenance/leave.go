package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/bytesize"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/health/problems"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/placement/departure"
	"shoal/placement/replvol"
	"shoal/runtime/volumes"
)

// Departure is how this peer leaves its cluster for good.
type Departure struct {
	Service
	// LoseData lets the peer leave although claims have their data only on its host.
	LoseData bool
	// stays selects further pods that a drain does not evict. It may be nil.
	stays func(*corev1.Pod) bool
}

const (
	// leaveTimeout bounds how long a leaving peer waits until the others have taken over its pods, and again for its replicas.
	leaveTimeout = 5 * time.Minute
	// removeTimeout bounds the last step of a leave, which cannot be interrupted.
	removeTimeout = time.Minute
)

// Leave moves the peer's pods and replicas to other peers, and then deletes its Node, its record and its identity.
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
func (s Service) noteLocalVolumes(progress func(string)) {
	if dir := datadir.Dir(s.DataDir); dir.HasLocalVolumes() {
		places := append([]string{dir.LocalVolumes()}, volumes.LocalAt(dir.LocalVolumes()).Disks()...)
		progress("the files of local volumes stay on this host, in " + strings.Join(places, " and "))
	}
}

// handOver gives up blobs, pods, volume replicas and, last of all, votes. Then it calls finish.
func (d Departure) handOver(ctx context.Context, accept []departure.Reason, progress func(string), finish func(context.Context) error) error {
	self := pki.PeerRecord{PeerID: d.Self.ID, Name: d.Self.Name, Witness: d.Witness}
	r := &removal{Service: d.Service, peer: self, accept: accept, cordon: true}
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
		serving, err := d.Serving()
		if err != nil {
			return err
		}
		if err := d.awaitWithdrawal(ctx, serving, progress); err != nil {
			return fmt.Errorf("%w; the peer stays in the cluster", err)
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
		if err := d.handOverData(ctx, serving, progress); err != nil {
			return fmt.Errorf("%w; the peer stays in the cluster", err)
		}
		return votesAndFinish(ctx)
	})
}

// handOverData has no timeout for copying, as long as that makes progress.
func (d Departure) handOverData(ctx context.Context, serving *Serving, progress func(string)) error {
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
	hosted := func(v *replvol.Record) bool { return v.On(d.Self.ID) != nil }
	if serving.Volumes.CheckKnown() != nil || !slices.ContainsFunc(serving.Volumes.All(), hosted) {
		return nil
	}
	return d.handOverVolumes(ctx, serving, progress)
}

// handOverVolumes waits until this peer's volume replicas have been rebuilt elsewhere. It drops a replica that no other host can take,
// unless that is the volume's last one.
func (d Departure) handOverVolumes(ctx context.Context, serving *Serving, progress func(string)) error {
	if err := serving.Volumes.CheckKnown(); err != nil {
		return err
	}
	reported := ""
	since := time.Now() // of the last progress
	var left int
	err := sleep.Until(ctx, sleep.Poll{Every: pollInterval, Timeout: sleep.Forever, Report: progress}, func() (string, error) {
		lacking := 0
		left = 0
		for _, r := range serving.Volumes.All() {
			own := r.On(d.Self.ID)
			if own == nil {
				continue
			}
			left++
			lacking += r.Lacking
			if !own.Dropped && !hasLastReplica(r, d.Self.ID, d.isAlive) && (!own.InSync || r.Short != "" && !r.RebuildQueued()) {
				next := r.Clone()
				next.Drop(next.On(d.Self.ID), d.Now())
				_, _ = serving.Volumes.Write(ctx, next) // the next round retries
			}
		}
		if left == 0 {
			return "", nil
		}
		now := fmt.Sprintf("%d volume replicas are still being moved, with %s to send", left, bytesize.Format(int64(lacking)<<20))
		if now != reported {
			reported = now
			since = time.Now()
		}
		if time.Since(since) > leaveTimeout {
			return "", sleep.ErrTimeout
		}
		return now, nil
	})
	if err != nil {
		return fmt.Errorf("%d volume replicas could not be moved (peer volume list)", left)
	}
	return nil
}

// handOverVotes checks again, because a host may have failed during the drain, or a pod may have got a volume here just before it.
func (d Departure) handOverVotes(ctx context.Context, r *removal, progress func(string)) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if _, err := d.CheckLeave(ctx, d.Self.Name, progress, r.accept...); err != nil {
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

// awaitNoReplicas waits until this peer has no shard replica.
func (d Departure) awaitNoReplicas(ctx context.Context, progress func(string)) error {
	var held int
	err := sleep.Until(ctx, sleep.Poll{Every: pollInterval, Timeout: sleep.Forever, Report: progress}, func() (string, error) {
		held = len(d.Host.HostedShards())
		return sleep.Unless(held == 0, fmt.Sprintf("%d shard replicas are still being handed over", held)), nil
	})
	if err != nil {
		return fmt.Errorf("%d shard replicas could not be handed over (see `peer status`): %w; the peer stays in the cluster", held, ctx.Err())
	}
	return nil
}

// remove deletes this peer's Node and record. It continues if the caller goes away, because a retired node cannot resume.
func (d Departure) remove(ctx context.Context, progress func(string)) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	serving, _ := d.Serving() // nil on a witness
	if serving != nil {
		progress("removing the node")
		serving.Node.Retire()
		err := records.Retry(ctx, d.Log, "delete this peer's Node", func(ctx context.Context) error {
			return DeleteNode(ctx, serving.Client, d.Self.Name)
		})
		if err != nil {
			d.Process.Restart()
			return fmt.Errorf("the Node could not be deleted: %w; the peer restarts, and stays in the cluster", err)
		}
	}
	d.Process.Leave()
	err := records.Retry(ctx, d.Log, "remove this peer", func(ctx context.Context) error { return d.Records.RemovePeer(ctx, d.Self.ID, d.Self.Name) })
	if err != nil {
		progress(warning.Incomplete.Linef("the cluster has not confirmed the removal; if `peer status` still lists %s later, run: peer revoke %[1]s",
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
