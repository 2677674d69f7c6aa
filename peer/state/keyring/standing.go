package keyring

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Standing is the peers' progress in a rotation. Its lists have node names.
type Standing struct {
	// Awaited are the live peers that have not applied the newest keys, each with its reported reason, if any.
	Awaited []string
	// Off are the peers that are down. They get the keys when they return.
	Off []string
	// Unable are the peers whose version cannot rotate keys, each with its version.
	Unable []string
}

// Standing compares the registered peers with their reported key generations.
func (k *Keyring) Standing(ctx context.Context) (Standing, error) {
	var s Standing
	peers, err := k.Records.Peers(ctx)
	if err != nil {
		return s, err
	}
	holders, err := k.Records.KeyHolders(ctx)
	if err != nil {
		return s, err
	}
	generation, alive := k.Self.Cluster().Generation, k.Members.Alive()
	for id, peer := range peers {
		holder, says := holders[id]
		there := slices.Contains(alive, id)
		if !says || holder.Version != peer.Version {
			s.Unable = append(s.Unable, fmt.Sprintf("%s (version %s)", peer.Name, peer.Version))
			if there {
				s.Awaited = append(s.Awaited, peer.Name)
			}
			continue
		}
		switch {
		case !there:
			s.Off = append(s.Off, peer.Name)
		case holder.Generation < generation && holder.Problem != "":
			s.Awaited = append(s.Awaited, fmt.Sprintf("%s (%s)", peer.Name, holder.Problem))
		case holder.Generation < generation:
			s.Awaited = append(s.Awaited, peer.Name)
		}
	}
	for _, list := range [][]string{s.Awaited, s.Off, s.Unable} {
		slices.Sort(list)
	}
	return s, nil
}

// CheckAble refuses a rotation while the cluster has a peer that cannot rotate keys, other than the peer named except.
func (k *Keyring) CheckAble(ctx context.Context, except string) error {
	s, err := k.Standing(ctx)
	if err != nil {
		return fmt.Errorf("the cluster's records cannot be read: %w", err)
	}
	unable := slices.DeleteFunc(s.Unable, func(peer string) bool { return except != "" && strings.HasPrefix(peer, except+" (") })
	if len(unable) > 0 {
		return fmt.Errorf("%s cannot take other keys and would be cut off: upgrade first, or remove such peers from the cluster (peer leave there, "+
			"or peer delete node NAME if they are gone); nothing was changed",
			strings.Join(unable, ", "))
	}
	return nil
}
