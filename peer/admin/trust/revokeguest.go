package trust

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/reclaim"
	"shoal/peer/maintenance"
	"shoal/peer/pki"
	"shoal/peer/pki/kube"
)

// guestToRevoke finds the guest that has a name, or that was the last peer with that name.
func (s Service) guestToRevoke(ctx context.Context, name string) (guest pki.PeerRecord, found bool, err error) {
	owner, err := s.Records.Owner(ctx, name)
	switch {
	case err != nil:
	case owner != "":
		guest, found, err = s.Records.Guest(ctx, owner, consensus.Linearizable)
	default:
		guest, found, err = s.Records.FormerGuest(ctx, name)
	}
	if err != nil {
		return guest, false, fmt.Errorf("the cluster's records cannot be read: %w", err)
	}
	return guest, found, nil
}

// revokeGuest removes a guest, and lists the Secrets that it was served. Each step can be repeated.
func (s Service) revokeGuest(ctx context.Context, guest pki.PeerRecord, progress func(string)) error {
	client, err := s.Client()
	if err != nil {
		return err
	}
	// The token goes first: it may still be on the guest's disk.
	if err := deleteTokenOf(ctx, client, guest, progress); err != nil {
		return err
	}
	if err := s.Records.RemovePeer(ctx, guest.PeerID, guest.Name); err != nil {
		return fmt.Errorf("remove guest %s: %w; run the command again", guest.Name, err)
	}
	if err := maintenance.DeleteNode(ctx, client, guest.Name); err != nil {
		return err
	}
	// The tokens of its pods are valid as long as the pods exist. Garbage collection would take a minute.
	pods, err := client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + guest.Name})
	if err != nil {
		return fmt.Errorf("list the guest's pods: %w; run the command again", err)
	}
	for i := range pods.Items {
		pod := &pods.Items[i]
		if exits.Protected(pod) { // its leader replaces it with a tombstone, now that the Node is gone
			continue
		}
		now := metav1.DeleteOptions{GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &pod.UID}}
		if err := client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, now); err != nil && !apierrors.IsNotFound(err) &&
			!apierrors.IsConflict(err) {
			return fmt.Errorf("delete pod %s/%s: %w; run the command again", pod.Namespace, pod.Name, err)
		}
	}
	progress("guest " + guest.Name + " is refused by every peer; its Node and its pods are deleted, and the pods' tokens are invalid")
	listLocalVolumes(ctx, client, guest.Name, progress)
	if s.Self.Cluster().KeysKnownTo(guest) {
		progress(guest.Name + " was a full peer, and still knows the cluster's keys")
		if err := s.rotateAll(ctx, client, progress); err != nil {
			return err
		}
		return listManualSteps(ctx, client, progress)
	}
	return s.listServed(ctx, guest, progress)
}

// listLocalVolumes says which volumes stay behind on a removed node. A failure must not hold up the revocation.
func listLocalVolumes(ctx context.Context, client kubernetes.Interface, node string, progress func(string)) {
	volumes, err := client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		progress("The data of local volumes stays on " + node + ". The volumes could not be listed: " + err.Error())
		return
	}
	var lines []string
	for i := range volumes.Items {
		if pv := &volumes.Items[i]; pv.Spec.Local != nil && pv.Spec.ClaimRef != nil && reclaim.NodeOf(pv) == node {
			lines = append(lines, "    "+pv.Spec.ClaimRef.Namespace+"/"+pv.Spec.ClaimRef.Name+" in "+pv.Spec.Local.Path)
		}
	}
	if len(lines) > 0 {
		progress("The data of these local volumes stays on " + node + ". Keep its directory volumes/: their pods start when the " +
			"host joins again under its name, or after `peer backup restore-volume --node " + node + "`.")
	}
	for _, line := range lines {
		progress(line)
	}
}

func deleteTokenOf(ctx context.Context, client kubernetes.Interface, guest pki.PeerRecord, progress func(string)) error {
	if guest.TokenID == "" {
		return nil
	}
	err := client.CoreV1().Secrets(metav1.NamespaceSystem).Delete(ctx, kube.SecretName(guest.TokenID), metav1.DeleteOptions{})
	if err == nil {
		progress("token " + guest.TokenID + ", with which " + guest.Name + " joined, is deleted")
	} else if !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete the token that the guest joined with: %w; run the command again", err)
	}
	return nil
}

func (s Service) listServed(ctx context.Context, guest pki.PeerRecord, progress func(string)) error {
	served, err := s.Records.ServedSecrets(ctx, guest.Name)
	if err != nil {
		return fmt.Errorf("list the Secrets that the guest was served: %w; run the command again", err)
	}
	progress("No key is rotated: a guest holds none.")
	if guest.KnewCA > 0 {
		progress("As a full peer, this host could read all Secrets until it became a guest on " + guest.Joined.UTC().Format("2006-01-02") + ".")
	}
	if len(served) == 0 {
		progress("The guest was served no Secret.")
		return nil
	}
	progress("The guest was served these Secrets: change the passwords and keys in them.")
	for _, secret := range served {
		progress("    " + secret)
	}
	return nil
}
