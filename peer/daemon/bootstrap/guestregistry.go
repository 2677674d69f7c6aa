package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/rules/guest"
	"shoal/mesh/relay"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
)

const (
	// guestSlots is how many guests one peer lets start at a time. A guest's start costs the cluster much less than a full peer's.
	guestSlots = 32
	// moveEvery bounds how often a guest's record changes. Every change is sent to all peers.
	moveEvery = 10 * time.Second
)

// RegisterGuest implements pki.GuestJoins.
func (r registry) RegisterGuest(ctx context.Context, record pki.PeerRecord, from netip.Addr) (pki.PeerRecord, error) {
	if err := r.guests.wait(ctx, record.Name); err != nil {
		return record, err
	}
	stored, err := r.registerGuest(ctx, record, from)
	if err != nil {
		r.guests.forget(record.Name)
	}
	return stored, err
}

func (r registry) registerGuest(ctx context.Context, record pki.PeerRecord, from netip.Addr) (pki.PeerRecord, error) {
	owner, err := r.Records.Owner(ctx, record.Name)
	switch {
	case err != nil:
		return record, err
	case owner == "":
		err = checkUnusedName(ctx, r.Client, r.Records, record.Name)
	case owner != record.PeerID:
		err = pki.NameTakenRefusal(record.Name)
	}
	if err != nil {
		return record, err
	}
	if err := checkClaims(ctx, r.Records, record, from); err != nil {
		return record, err
	}
	stored, err := r.Records.RegisterGuest(ctx, record, r.Self.Cluster().ClusterCIDR)
	switch {
	case errors.Is(err, records.ErrNameTaken):
		return record, pki.NameTakenRefusal(record.Name)
	case errors.Is(err, records.ErrNoPodRange):
		return record, &pki.Refusal{Reason: pki.ReasonMalformed, Message: err.Error()}
	}
	return stored, err
}

// checkUnusedName refuses a name that no peer owns but that a Node or pods still use: the Node authorizer would give the guest access to
// their objects.
func checkUnusedName(ctx context.Context, client kubernetes.Interface, r *records.Records, name string) error {
	if _, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{}); err == nil {
		return pki.NameTakenRefusal(name)
	} else if !apierrors.IsNotFound(err) {
		return err
	}
	former, err := r.FormerNode(ctx, name)
	if err != nil {
		return err
	}
	if former != nil && !guest.Is(former) {
		return &pki.Refusal{Reason: pki.ReasonNameTaken, Message: fmt.Sprintf(
			"the name %q belonged to a full peer before the cluster was restored, and a guest cannot take it: choose another with --name", name)}
	}
	bound := fields.OneTermEqualSelector("spec.nodeName", name).String()
	pods, err := client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: bound})
	if err != nil || len(pods.Items) == 0 {
		return err
	}
	// The joiner tries again: the pods of a deleted Node are collected within a minute or two.
	return &pki.Refusal{Reason: pki.ReasonUnavailable, Message: fmt.Sprintf("%d pods are still bound to the name %q (%s): remove "+
		"nodeName from the pod template of each workload that sets it, or scale the workload to zero; then delete the pods on a full peer "+
		"(`peer delete pods -A --field-selector %s --force`). Or choose another name with --name", len(pods.Items), name, owners(pods.Items), bound)}
}

// owners names the first few workloads of some pods.
func owners(pods []corev1.Pod) string {
	const most = 3
	var names []string
	for i := range pods {
		pod := &pods[i]
		kind, name := "Pod", pod.Name
		if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind != "Node" {
			kind, name = owner.Kind, owner.Name
		}
		if deployment, cut := strings.CutSuffix(name, "-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey]); cut && kind == "ReplicaSet" {
			kind, name = "Deployment", deployment
		}
		names = append(names, kind+" "+pod.Namespace+"/"+name)
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) > most {
		names = append(names[:most], "others")
	}
	return strings.Join(names, ", ")
}

func checkClaims(ctx context.Context, r *records.Records, claimed pki.PeerRecord, from netip.Addr) error {
	peers, err := r.AllPeers(ctx, consensus.Linearizable)
	if err != nil {
		return err
	}
	if problem := conflict(claimed, from, peers); problem != "" {
		return &pki.Refusal{Reason: pki.ReasonMalformed, Message: problem}
	}
	return nil
}

// conflict returns the reason why a guest cannot have the WireGuard key or the address that it claims, or "" if it can. A guest
// that calls from an address has that address, regardless of the records: DHCP reassigns the addresses of hosts that are off.
// Guests behind different NATs may have equal addresses.
func conflict(claimed pki.PeerRecord, from netip.Addr, peers []pki.PeerRecord) string {
	for _, address := range claimed.Addresses {
		if _, reserved := relay.PeerAt(address); reserved {
			return fmt.Sprintf("the address %s is reserved: give another with --advertise", address)
		}
		for _, other := range peers {
			switch {
			case other.PeerID == claimed.PeerID:
			case other.WireGuard == claimed.WireGuard:
				return "this host has the WireGuard key of peer " + other.Name + ": empty its data directory except for volumes/, and join again"
			case address != from && slices.Contains(other.Addresses, address) && (!claimed.BehindNAT || !other.BehindNAT):
				return fmt.Sprintf("the address %s belongs to peer %s: give another with --advertise", address, other.Name)
			}
		}
	}
	return ""
}

// UpdateGuest implements pki.GuestReturns. Name, keys, zone and pod CIDR never change.
func (k Known) UpdateGuest(ctx context.Context, reported pki.PeerRecord, from netip.Addr) (pki.PeerRecord, pki.Standing, error) {
	var standing pki.Standing
	record, found, err := k.Records.Guest(ctx, reported.PeerID, consensus.Local)
	if err == nil && !found {
		record, found, err = k.Records.Guest(ctx, reported.PeerID, consensus.Linearizable)
	}
	if err != nil {
		return record, standing, err
	}
	if !found { // succeeds only if the guest was promoted to a full peer
		return pki.PeerRecord{}, standing, k.OnRecord(ctx, reported.PeerID)
	}
	if reported.Zone != record.Zone {
		standing.Problem = fmt.Sprintf("this guest joined with the zone %q, which cannot be changed: run `peer leave` and join again", record.Zone)
	}
	moved := reported.Endpoint() != record.Endpoint() || reported.BehindNAT != record.BehindNAT
	readdressed := !slices.Equal(reported.Addresses, record.Addresses)
	if !moved && !readdressed && reported.Version == record.Version && reported.Level == record.Level {
		return record, standing, nil
	}
	if since := k.Clock.Now().Sub(record.Changed); since >= 0 && since < moveEvery {
		standing.Problem = "this guest's address or version changed twice within " + moveEvery.String() + ": the change is recorded in a moment"
		return record, standing, nil
	}
	if moved && k.respondsAsGuest(ctx, record.PeerID) {
		standing.Elsewhere = record.Endpoint().String()
		return record, standing, nil
	}
	if moved || readdressed {
		reported.WireGuard = record.WireGuard
		var refused *pki.Refusal
		if err := checkClaims(ctx, k.Records, reported, from); errors.As(err, &refused) {
			standing.Problem = refused.Message
			return record, standing, nil
		} else if err != nil {
			return record, standing, err
		}
	}
	record, err = k.Records.ChangeGuest(ctx, record.PeerID, func(r *pki.PeerRecord) {
		r.Addresses = reported.Addresses
		r.Port = reported.Port
		r.BehindNAT = reported.BehindNAT
		r.Version = reported.Version
		r.Level = reported.Level
		r.Changed = k.Clock.Now()
	})
	return record, standing, err
}

// respondsAsGuest reports whether a process with the guest's key responds at the recorded address.
func (k Known) respondsAsGuest(ctx context.Context, peerID string) bool {
	ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
	defer cancel()
	return k.serves(ctx, peerID, noderpc.Service)
}

// Contacts implements pki.GuestReturns.
func (k Known) Contacts(ctx context.Context) ([]pki.Contact, error) {
	return k.Records.Contacts(ctx, k.Members.Address)
}
