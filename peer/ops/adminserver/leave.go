package adminserver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/health/problems"
	"shoal/peer/host/datadir"
	"shoal/peer/ops/adminapi"
	"shoal/runtime/volumes"
)

// Departure is how this peer leaves its cluster for good.
type Departure struct {
	*Peer
	// stays tells further pods that a drain leaves alone; may be nil.
	stays func(*corev1.Pod) bool
}

// leaveTimeout bounds how long a leaving peer waits until the others have taken over its pods, and again for its replicas.
const leaveTimeout = 5 * time.Minute

// Leave ends the membership: pods elsewhere, replicas elsewhere, and then its Node, its record and its identity gone.
func (d Departure) Leave(ctx context.Context, progress func(string)) error {
	if err := d.canHandOver(ctx); err != nil {
		return err
	}
	leave := d.leaveWithNode
	if d.Witness {
		leave = d.leaveAsWitness
	}
	if err := leave(ctx, progress); err != nil {
		return err
	}
	d.noteLocalVolumes(progress)
	progress("left the cluster")
	d.Process.End()
	return nil
}

// noteLocalVolumes says that a leaving peer's local volumes are not handed over.
func (p *Peer) noteLocalVolumes(progress func(string)) {
	if dir := datadir.Dir(p.DataDir); dir.HasLocalVolumes() {
		places := append([]string{dir.LocalVolumes()}, volumes.LocalAt(dir.LocalVolumes()).Disks()...)
		progress("local volumes are not moved: their data is only in " + strings.Join(places, " and ") +
			", and their pods cannot start elsewhere until you delete the claims")
	}
}

// canHandOver refuses at once where minutes of waiting would lead to nothing: others take over only what has a majority.
func (d Departure) canHandOver(ctx context.Context) error {
	shards := d.shards(ctx)
	shards = slices.DeleteFunc(shards, func(shard adminapi.ShardStatus) bool { return !shard.Lost })
	if len(shards) == 0 {
		return nil
	}
	return fmt.Errorf("no other peer can take over this peer's replicas: %s; nothing was changed. To remove the host anyway, run `peer uninstall "+
		"--lose-data`",
		strings.Join(shardProblems(shards, d.NameOf), "; "))
}

// handOver gives up pods, blobs and replicas, and then calls finish.
func (d Departure) handOver(unbounded context.Context, progress func(string), finish func(context.Context, *Serving) error) (err error) {
	ctx, cancel := context.WithTimeout(unbounded, leaveTimeout)
	defer cancel()
	serving, err := d.serving()
	if err != nil {
		return err
	}
	peers, err := d.Records.Peers(ctx)
	if err != nil {
		return err
	}
	if len(peers) < 2 {
		return errors.New("this is the cluster's only peer, so no other peer can take over its replicas; to delete the cluster, run `peer " +
			"uninstall --lose-data`")
	}
	if err := d.canHandOverCopies(ctx, serving); err != nil {
		return err
	}
	if serving.Registry != nil {
		defer func() {
			if err != nil {
				serving.Registry.Resume()
			}
		}()
		if err := serving.Registry.HandOver(unbounded, progress); err != nil {
			return fmt.Errorf("the registry's blobs could not be handed over: %w; the peer stays in the cluster", err)
		}
		ctx, cancel = context.WithTimeout(unbounded, leaveTimeout) // copying does not count
		defer cancel()
	}
	if len(peers) == 3 {
		progress(problems.OneVote.Say())
	}
	progress("handing over shard replicas")
	if err := d.Records.MarkLeaving(ctx, d.Self.ID, d.Self.Name); err != nil {
		return err
	}
	serving.Node.Refuse("node is leaving the cluster")
	defer func() {
		if err != nil {
			serving.Node.Refuse("")
		}
	}()
	if err := d.drain(ctx, serving, progress); err != nil {
		return err
	}
	if err := d.handOverCopies(unbounded, progress); err != nil {
		return err
	}
	ctx, cancel = context.WithTimeout(unbounded, leaveTimeout)
	defer cancel()
	if err := d.awaitNoReplicas(ctx, progress); err != nil {
		return err
	}
	return finish(ctx, serving)
}

func (d Departure) leaveWithNode(ctx context.Context, progress func(string)) error {
	return d.handOver(ctx, progress, func(ctx context.Context, serving *Serving) error {
		progress("removing the node")
		return d.removeNode(ctx, serving)
	})
}

func (d Departure) removeNode(ctx context.Context, serving *Serving) error {
	d.Process.Leave()
	serving.Node.Retire()
	if err := serving.Client.CoreV1().Nodes().Delete(ctx, d.Self.Name, metav1.DeleteOptions{}); err != nil {
		return err
	}
	if err := d.sayGoodbye(ctx); err != nil {
		return err
	}
	if err := serving.Node.Clear(ctx); err != nil {
		d.Log.Warn("could not stop the remaining pods", "error", err)
	}
	return nil
}

func (d Departure) leaveAsWitness(ctx context.Context, progress func(string)) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	progress("handing over shard replicas")
	if err := d.Records.MarkLeaving(ctx, d.Self.ID, d.Self.Name); err != nil {
		return err
	}
	if err := d.awaitNoReplicas(ctx, progress); err != nil {
		return err
	}
	d.Process.Leave()
	return d.sayGoodbye(ctx)
}

// sayGoodbye takes this peer out of the records and the gossip.
func (d Departure) sayGoodbye(ctx context.Context) error {
	if err := d.Records.RemovePeer(ctx, d.Self.ID, d.Self.Name); err != nil {
		return err
	}
	if err := d.Members.Leave(ctx); err != nil {
		d.Log.Warn("saying goodbye failed", "error", err)
	}
	return nil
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
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d shard replicas could not be handed over: %w; the peer stays in the cluster", held, ctx.Err())
		case <-time.After(200 * time.Millisecond):
		}
	}
}
