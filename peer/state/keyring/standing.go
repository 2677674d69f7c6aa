package keyring

import (
	"context"
	"fmt"
	"slices"
)

// Standing is the peers' progress in a rotation. Its lists have node names.
type Standing struct {
	// Awaited are the live peers that have not applied the newest keys, each with its reported reason, if any.
	Awaited []string
	// Off are the peers that are down. They get the keys when they return.
	Off []string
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
		switch {
		case !there:
			s.Off = append(s.Off, peer.Name)
		case holder.Generation < generation && holder.Problem != "":
			s.Awaited = append(s.Awaited, fmt.Sprintf("%s (%s)", peer.Name, holder.Problem))
		case !says || holder.Generation < generation:
			s.Awaited = append(s.Awaited, peer.Name)
		}
	}
	for _, list := range [][]string{s.Awaited, s.Off} {
		slices.Sort(list)
	}
	return s, nil
}
