package trust

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/order"
	"shoal/internal/rules/guest"
	"shoal/internal/sleep"
	"shoal/peer/health/problems"
	"shoal/peer/maintenance"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/placement"
	"shoal/placement/departure"
	"shoal/placement/replvol"
)

// restartTimeout is how long `peer set-trust` waits for the peer to restart.
const restartTimeout = 2 * time.Minute

// SetTrust makes a guest a full peer, or a full peer a guest. Without apply it only checks. Each step can be repeated.
func (s Service) SetTrust(ctx context.Context, name, trust string, apply bool, progress func(string)) error {
	if trust != adminapi.Trusted && trust != adminapi.Guest {
		return fmt.Errorf("the trust is %s or %s, not %q", adminapi.Trusted, adminapi.Guest, trust)
	}
	client, err := s.Client()
	if err != nil {
		return err
	}
	peers, err := s.Records.AllPeers(ctx, consensus.Linearizable)
	if err != nil {
		return fmt.Errorf("the cluster's records cannot be read: %w", err)
	}
	at := slices.IndexFunc(peers, func(p pki.PeerRecord) bool { return p.Name == name })
	if at < 0 {
		return fmt.Errorf("no peer is named %q (see `peer status`); nothing was changed", name)
	}
	peer := peers[at]
	if peer.Guest == (trust == adminapi.Guest) && !s.Self.Cluster().KeysKnownTo(peer) {
		progress(fmt.Sprintf("the trust of %s is already %s", name, trust))
		return nil
	}
	if err := s.canSetTrust(ctx, client, peer, trust, progress); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if fullPeers := slices.DeleteFunc(peers, func(p pki.PeerRecord) bool { return p.Guest }); !peer.Guest && len(fullPeers) == 3 {
		progress(problems.OneVote.Say())
	}
	switch {
	case !apply:
		progress("Plan:\n" + fmt.Sprintf(trustEffects[trust], name))
		return nil
	case trust == adminapi.Trusted:
		return s.promote(ctx, peer, progress)
	}
	return s.demote(ctx, client, peer, progress)
}

var trustEffects = map[string]string{
	adminapi.Trusted: `- %s gets all of the cluster's keys, so root on that host is root on the cluster
- its peer restarts, and may be given replicas; its pods keep running`,
	adminapi.Guest: `- %s hands its replicas over, and its pods are evicted unless they may run on guests and have no claim
- it gets a new key, deletes its replicas, its history, the cluster's keys and the images and logs of other namespaces, and restarts as a guest
- all join tokens are deleted, and the CA, the gossip key, the encryption key and the service account key are rotated
- every existing kubeconfig is refused; pods get new tokens automatically`,
}

func (s Service) canSetTrust(ctx context.Context, client kubernetes.Interface, peer pki.PeerRecord, trust string, progress func(string)) error {
	switch {
	case peer.PeerID == s.Self.ID:
		return errors.New("a peer cannot make itself a guest: run the command on another full peer")
	case peer.Witness:
		return errors.New(peer.Name + " is a witness, which only holds replicas")
	case peer.Guest && trust == adminapi.Guest:
		return nil // only the rotation is left
	case s.Self.Cluster().Condemned():
		return errors.New("the cluster is rotating its keys after a peer was revoked: try again when `peer rotate` shows that it has finished")
	case peer.Guest:
		node, err := client.CoreV1().Nodes().Get(ctx, peer.Name, metav1.GetOptions{})
		if err == nil && !isReady(node) {
			return errors.New("the node " + peer.Name + " is not ready: the keys would go to any host that has its identity")
		}
		return err
	case !s.Members.IsAlive(peer.PeerID):
		return fmt.Errorf("%s is unreachable: start it, or run `peer revoke %[1]s` and let it join again with a guest token", peer.Name)
	}
	// Local volumes of invited namespaces stay on a guest.
	_, obstacles := s.Departures.CheckLeave(ctx, peer.Name, progress, departure.LocalClaim)
	return errors.Join(obstacles, s.Departures.CheckNoStrandedVolumes(ctx, client, peer.Name))
}

func isReady(node *corev1.Node) bool {
	ready := placement.NodeCondition(node, corev1.NodeReady)
	return ready != nil && ready.Status == corev1.ConditionTrue
}

// promote moves the record. The guest is refused as a guest from then on, asks why, and gets the keys.
func (s Service) promote(ctx context.Context, peer pki.PeerRecord, progress func(string)) error {
	if err := s.Records.MarkRestarting(ctx, peer.Name); err != nil {
		return err
	}
	_, err := s.Records.ChangeGuest(ctx, peer.PeerID, func(r *pki.PeerRecord) {
		r.Guest = false
		r.PodRange = netip.Prefix{}
		r.TokenID = ""
		r.KnewCA = 0
	})
	if err != nil {
		return err
	}
	progress(peer.Name + " is trusted: it fetches the cluster's keys and restarts")
	if err := s.Records.ForgetServedSecrets(ctx, peer.Name); err != nil {
		s.Log.Warn("could not delete the list of Secrets that a former guest was served", "peer", peer.Name, "error", err)
	}
	if !await(ctx, func() bool { return s.Members.IsAlive(peer.PeerID) }) {
		return fmt.Errorf("%s has not restarted as a full peer yet (see its log); it gets the keys whenever it asks, unless you run `peer revoke "+
			"%[1]s`", peer.Name)
	}
	progress(peer.Name + " runs as a full peer")
	return nil
}

// await reports whether done became true within restartTimeout.
func await(ctx context.Context, done func() bool) bool {
	return sleep.Until(ctx, sleep.Poll{Every: pollInterval, Timeout: restartTimeout}, func() (string, error) {
		return sleep.Unless(done(), "the peer has not restarted"), nil
	}) == nil
}

// demote lets the peer replace its own record, and does not rely on the peer for the rest: a host cannot unlearn the keys.
func (s Service) demote(ctx context.Context, client kubernetes.Interface, peer pki.PeerRecord, progress func(string)) error {
	nodes := client.CoreV1().Nodes()
	before, err := nodes.Get(ctx, peer.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if !peer.Guest {
		progress(peer.Name + " hands over its replicas and the pods that cannot stay (its log shows the progress)")
		err := s.Calls.Post(ctx, peer.PeerID, maintenance.DemotePath, struct{}{}, &struct{}{})
		if _, done, unknown := s.Records.GuestNamed(ctx, peer.Name, consensus.Linearizable); !done {
			return fmt.Errorf("%s has not become a guest: %w", peer.Name, errors.Join(err, unknown))
		}
		progress(peer.Name + " is a guest, and its old key is refused by every peer")
	}
	// The guest makes the same change when it starts, but the cluster must not rely on a guest.
	mark := fmt.Appendf(nil, `{"metadata":{"labels":{%q:"true"},"annotations":{%q:null,%q:null,%q:null}}}`,
		guest.Label, records.APIAnnotation, records.GatewayPortsAnnotation, replvol.OfferAnnotation)
	_, unmarked := nodes.Patch(ctx, peer.Name, types.MergePatchType, mark, metav1.PatchOptions{})
	if err := errors.Join(s.rotateAll(ctx, client, progress), unmarked); err != nil {
		return err
	}
	back := await(ctx, func() bool {
		node, err := nodes.Get(ctx, peer.Name, metav1.GetOptions{})
		record, _, _ := s.Records.GuestNamed(ctx, peer.Name, consensus.Local) // the ID is empty after an error
		return err == nil && node.Annotations[records.PeerAnnotation] == record.PeerID && isReady(node)
	})
	if !back {
		return fmt.Errorf("the keys are rotated, but %s has not restarted as a guest yet (see its log); then run `peer uncordon %[1]s`", peer.Name)
	}
	if before.Spec.Unschedulable && !metav1.HasAnnotation(before.ObjectMeta, records.CordonAnnotation) {
		progress(fmt.Sprintf("%s runs as a guest, and is still cordoned: peer uncordon %[1]s", peer.Name))
	} else {
		uncordon := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:null}},"spec":{"unschedulable":null}}`, records.CordonAnnotation)
		if _, err := nodes.Patch(ctx, peer.Name, types.MergePatchType, uncordon, metav1.PatchOptions{}); err != nil {
			return fmt.Errorf("uncordon %s: %w", peer.Name, err)
		}
		progress(peer.Name + " runs as a guest")
	}
	return listManualSteps(ctx, client, progress)
}

// Problems returns the status lines about guests that still know the keys from their time as full peers.
func Problems(cluster *pki.Cluster, peers []pki.PeerRecord) (found []problems.Line) {
	for _, peer := range peers {
		if cluster.KeysKnownTo(peer) {
			found = append(found, problems.GuestKnowsKeys.Line(peer.Name))
		}
	}
	order.By(found, func(a, b *problems.Line) int { return strings.Compare(a.Text, b.Text) })
	return found
}
