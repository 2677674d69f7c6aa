package trust

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	bootstrapapi "k8s.io/cluster-bootstrap/token/api"

	"shoal/consensus"
	"shoal/internal/sleep"
	"shoal/peer/maintenance"
	"shoal/peer/pki"
	"shoal/peer/wire/adminapi"
)

// RevokePeer revokes a peer: its own key, and every key that it shares with the other peers. Each step can be repeated.
func (s Service) RevokePeer(ctx context.Context, name string, progress func(string)) error {
	if guest, is, err := s.guestToRevoke(ctx, name); err != nil {
		return err
	} else if is {
		return s.revokeGuest(ctx, guest, progress)
	}
	id, removed, err := s.peerToRevoke(ctx, name)
	if err != nil {
		return err
	}
	client, err := s.Client()
	if err != nil {
		return err
	}
	if !removed {
		if err := s.Departures.Expel(ctx, client, id, name, progress); err != nil {
			return err
		}
	}
	if err := s.rotateAll(ctx, client, progress); err != nil {
		return err
	}
	// The guest may have re-created its Node before the last of its connections ended. Now it cannot any more.
	if err := maintenance.DeleteNode(ctx, client, name); err != nil {
		return err
	}
	if err := s.listRemaining(ctx, progress); err != nil {
		return err
	}
	return listManualSteps(ctx, client, progress)
}

// rotateAll replaces all that a removed peer knows: the shared keys and the join tokens.
func (s Service) rotateAll(ctx context.Context, client kubernetes.Interface, progress func(string)) error {
	// The peer could create join tokens, and read the existing ones.
	if err := deleteTokens(ctx, client); err != nil {
		return err
	}
	err := s.Keyring.Change(ctx, func(c *pki.Cluster) (*pki.Cluster, error) {
		if c.Condemned() {
			return nil, nil // resumes an earlier attempt
		}
		return c.Condemn(), nil
	})
	if err != nil {
		return fmt.Errorf("rotate the keys that it knows: %w; run the command again", err)
	}
	// From here on no host joins, and once all peers have the new state, no token is created either.
	s.awaitKeys(ctx)
	if err := deleteTokens(ctx, client); err != nil {
		return err
	}
	progress("join tokens are deleted, and no host can join until the keys are rotated")
	if err := s.watchRotation(ctx, pki.Kinds, progress); err != nil {
		return err
	}
	s.awaitKeys(ctx)
	return deleteTokens(ctx, client)
}

// deleteTokens deletes all join tokens.
func deleteTokens(ctx context.Context, client kubernetes.Interface) error {
	only := metav1.ListOptions{FieldSelector: "type=" + string(bootstrapapi.SecretTypeBootstrapToken)}
	if err := client.CoreV1().Secrets(metav1.NamespaceSystem).DeleteCollection(ctx, metav1.DeleteOptions{}, only); err != nil {
		return fmt.Errorf("delete the join tokens: %w; run the command again", err)
	}
	return nil
}

// keysTimeout is how long new keys may take to reach all peers. watchRotation names a peer that takes longer.
const keysTimeout = 15 * time.Second

// awaitKeys waits until all reachable peers have this peer's keys.
func (s Service) awaitKeys(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	_ = sleep.Until(ctx, sleep.Poll{Every: pollInterval, Timeout: sleep.Forever}, func() (string, error) { // the others get the keys later
		standing, err := s.Keyring.Standing(ctx)
		return sleep.Unless(err == nil && len(standing.Awaited) == 0, "a peer lacks the keys"), nil
	})
}

// listRemaining names all peers, because an attacker with the revoked peer's keys may have joined another host before.
func (s Service) listRemaining(ctx context.Context, progress func(string)) error {
	peers, err := s.Records.AllPeers(ctx, consensus.Local)
	if err != nil {
		return fmt.Errorf("the cluster's records cannot be read: %w; run the command again", err)
	}
	progress("\nThese peers are in the cluster. Revoke any that you do not recognize:")
	for _, peer := range slices.SortedFunc(slices.Values(peers), func(a, b pki.PeerRecord) int {
		return cmp.Or(a.Joined.Compare(b.Joined), cmp.Compare(a.Name, b.Name))
	}) {
		progress("    " + describePeer(peer))
	}
	return nil
}

func describePeer(peer pki.PeerRecord) string {
	text := peer.Name
	if peer.Guest {
		text += " (guest)"
	}
	if len(peer.Addresses) > 0 {
		text += " at " + peer.Addresses[0].String()
	}
	if !peer.Joined.IsZero() {
		text += ", since " + peer.Joined.UTC().Format("2006-01-02 15:04 MST")
	}
	return text
}

// CheckRevoke returns why RevokePeer would refuse before it changes anything, nil if it would not.
func (s Service) CheckRevoke(ctx context.Context, name string) (adminapi.Revocation, error) {
	if guest, is, err := s.guestToRevoke(ctx, name); err != nil || is {
		return adminapi.Revocation{KeepsKeys: is && !s.Self.Cluster().KeysKnownTo(guest)}, err
	}
	_, removed, err := s.peerToRevoke(ctx, name)
	if err != nil || removed {
		return adminapi.Revocation{}, err
	}
	return adminapi.Revocation{}, s.Departures.CheckExpulsion(ctx, name)
}

// peerToRevoke finds a full peer, and checks that it can be revoked.
func (s Service) peerToRevoke(ctx context.Context, name string) (id string, removed bool, err error) {
	if _, err := s.Client(); err != nil {
		return "", false, err
	}
	if id, removed, err = s.findPeer(ctx, name); err != nil {
		return "", false, err
	}
	if id == s.Self.ID {
		return "", false, errors.New("a peer cannot revoke itself: run the command on another full peer; nothing was changed")
	}
	return id, removed, nil
}

// findPeer finds a peer by its name or ID, also one that was removed already.
func (s Service) findPeer(ctx context.Context, name string) (id string, removed bool, err error) {
	peers, err := s.Records.Peers(ctx)
	if err != nil {
		return "", false, fmt.Errorf("the cluster's records cannot be read: %w", err)
	}
	for id, peer := range peers {
		if peer.Name == name {
			return id, false, nil
		}
	}
	left, err := s.Records.Left(ctx)
	if err != nil {
		return "", false, fmt.Errorf("the cluster's records cannot be read: %w", err)
	}
	for id, former := range left {
		if former == name || id == name {
			return id, true, nil
		}
	}
	return "", false, fmt.Errorf("no peer is or was named %q (see `peer status`); nothing was changed", name)
}

// listManualSteps says what the administrator must still do.
func listManualSteps(ctx context.Context, client kubernetes.Interface, progress func(string)) error {
	secrets, err := client.CoreV1().Secrets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list the Secrets that it could read: %w", err)
	}
	names := map[string][]string{}
	for _, secret := range secrets.Items {
		if secret.Type != corev1.SecretTypeServiceAccountToken {
			names[secret.Namespace] = append(names[secret.Namespace], secret.Name)
		}
	}
	progress("\nWhat remains to be done:")
	progress("- Old kubeconfigs are refused: create new ones (peer kubeconfig).")
	progress("- Old backups contain the old keys, and restoring one brings them back: create a new backup (peer backup).")
	progress("- A peer that was down meanwhile rejoins with: peer join ADDRESS --token TOKEN (peer token create).")
	if len(names) == 0 {
		return nil
	}
	progress("- The host could read these Secrets: change the passwords and keys in them.")
	for _, namespace := range slices.Sorted(maps.Keys(names)) {
		progress("    " + namespace + ": " + strings.Join(names[namespace], ", "))
	}
	return nil
}
