package maintenance

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/guest"
	"shoal/mesh/relay"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/peer/transport/noderpc"
	"shoal/placement/departure"
	"shoal/runtime/plan"
)

// DemotePath is where a full peer is told to become a guest.
const DemotePath = "/trust/guest"

// Handle serves the peer that runs `peer set-trust` for this one. labels are those that this peer is configured to give its Node.
func (d Departure) Handle(calls *http.ServeMux, labels map[string]string) {
	calls.Handle("POST "+DemotePath, noderpc.Handler(func(r *http.Request, _ struct{}) (struct{}, error) {
		if err := guest.CheckLabels(labels); err != nil { // it would not start as a guest
			return struct{}{}, fmt.Errorf("%w; restart it without that label first; nothing was changed", err)
		}
		return struct{}{}, d.becomeGuest(r.Context())
	}))
}

func (d Departure) becomeGuest(ctx context.Context) error {
	serving, err := d.Serving()
	if err != nil {
		return err
	}
	if err := d.CheckNoStrandedVolumes(ctx, serving.Client, d.Self.Name); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	invited, err := d.InvitedNamespaces(ctx, serving.Client)
	if err != nil {
		return err
	}
	d.stays = func(pod *corev1.Pod) bool { return invited[pod.Namespace] && !hasClaim(pod) }
	welcome, _ := serving.Node.Pods() // before the drain: a pod with a local volume returns
	welcome = slices.DeleteFunc(welcome, func(pod *corev1.Pod) bool { return !invited[pod.Namespace] && !plan.IsStatic(pod) })
	progress := func(line string) { d.Log.Info("becoming a guest: " + line) }
	return d.handOver(ctx, []departure.Reason{departure.LocalClaim}, progress, func(ctx context.Context) error {
		// A pod may have got a volume here before the node was cordoned.
		if err := d.CheckNoStrandedVolumes(ctx, serving.Client, d.Self.Name); err != nil {
			return err
		}
		if err := serving.Node.PruneImages(ctx, welcome); err != nil {
			return fmt.Errorf("the images of other namespaces could not be deleted: %w", err)
		}
		if err := serving.Node.PruneLogs(welcome); err != nil {
			return fmt.Errorf("the archived logs could not be deleted: %w", err)
		}
		record, err := d.stageGuest(ctx)
		if err != nil {
			return err
		}
		if err := d.Records.Demote(ctx, d.Self.ID, record); err != nil {
			return err
		}
		defer d.Process.Restart() // without the mark, the next start learns from the other peers what has happened
		return datadir.Dir(d.DataDir).Set(datadir.Demoted)
	})
}

// hasClaim reports whether a pod may have a replicated volume, which no guest serves.
func hasClaim(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil || v.Ephemeral != nil })
}

// stageGuest prepares this peer's identity as a guest, and returns that guest's record.
func (d Departure) stageGuest(ctx context.Context) (pki.PeerRecord, error) {
	cluster := d.Self.Cluster()
	self, _ := d.Members.Member(d.Self.ID)
	record := pki.PeerRecord{
		Name: d.Self.Name, Version: d.Version, Zone: self.Tags.Zone, WireGuard: d.Self.WireGuard.Public(), Addresses: []netip.Addr{d.Endpoint.Addr()},
		Port: int(d.Endpoint.Port()), Joined: d.Now(), Guest: true, BehindNAT: relay.Leads(self.Address), KnewCA: cluster.NewestCA(),
	}
	contacts, err := d.Records.Contacts(ctx, d.Members.Address)
	if err != nil {
		return record, err
	}
	if record.PodRange, err = d.Records.PodRange(ctx, d.Self.ID, cluster.ClusterCIDR); err != nil {
		return record, err
	}
	contacts = slices.DeleteFunc(contacts, func(c pki.Contact) bool { return c.ID == d.Self.ID })
	record.PeerID, err = d.Self.StageGuest(record.Joined, record.PodRange, contacts)
	return record, err
}
