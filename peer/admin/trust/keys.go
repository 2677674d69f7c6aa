package trust

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal/internal/sleep"
	"shoal/peer/pki"
	"shoal/peer/wire/adminapi"
)

// States returns the age of each shared key, and the progress of its rotation.
func (s Service) States(ctx context.Context) ([]adminapi.Key, error) {
	cluster := s.Self.Cluster()
	standing, err := s.Keyring.Standing(ctx)
	if err != nil {
		return nil, err
	}
	keys := make([]adminapi.Key, 0, len(pki.Kinds))
	for _, kind := range pki.Kinds {
		turn := cluster.Turn(kind)
		key := adminapi.Key{Name: string(kind), Number: turn.Number, Made: turn.Made, Phase: string(turn.Phase), State: "in use"}
		if kind == pki.KeyCA {
			key.Ends = cluster.CA.NotAfter
		}
		switch {
		case turn.Phase == pki.Kept && !turn.Hurry:
			key.OldUntil = cluster.Due(kind)
			key.State = fmt.Sprintf("in use; number %d is valid until %s", turn.Other.Number, key.OldUntil.Format(time.DateOnly+" 15:04 MST"))
		case turn.Phase != pki.Settled || turn.Number <= turn.Condemned:
			key.Awaited = standing.Awaited
			key.State = describePhase(turn)
			if len(standing.Awaited) > 0 {
				key.State += "; waiting for " + strings.Join(standing.Awaited, ", ")
			}
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// describePhase says what happens in the current phase of a rotation.
func describePhase(turn pki.Turn) string {
	switch turn.Phase {
	case pki.Accepted:
		return fmt.Sprintf("number %d is being distributed to all peers, which accept both keys", turn.Other.Number)
	case pki.Used:
		return fmt.Sprintf("number %d is in use; data signed or encrypted with number %d is being renewed", turn.Number, turn.Other.Number)
	case pki.Kept:
		return fmt.Sprintf("number %d is in use; number %d is still valid for a short time", turn.Number, turn.Other.Number)
	case pki.Leaving:
		return fmt.Sprintf("peers present certificates of number %d, and drop number %d next", turn.Number, turn.Other.Number)
	default:
		return fmt.Sprintf("number %d is in use, and must be rotated", turn.Number)
	}
}

// invalidatedBy says which credentials outside the cluster stop working with an old key. Those inside are renewed before that.
var invalidatedBy = map[pki.Kind]string{
	pki.KeyCA:     "kubeconfigs from before the new CA stop working: create new ones with `peer kubeconfig`",
	pki.KeyTokens: "service account tokens from before the new key stop working: pods already have new ones; create others with `peer create token`",
}

// Rotate rotates a shared key, or resumes a rotation in progress. With finish, the old key is valid only as long as the peers need it.
func (s Service) Rotate(ctx context.Context, name string, finish bool, progress func(string)) error {
	kind := pki.Kind(name)
	if !slices.Contains(pki.Kinds, kind) {
		return fmt.Errorf("there is no key %q: ca, gossip, encryption and tokens can be rotated", name)
	}
	if _, err := s.Client(); err != nil {
		return err
	}
	err := s.Keyring.Change(ctx, func(c *pki.Cluster) (*pki.Cluster, error) {
		turn := c.Turn(kind)
		switch {
		case turn.Phase == pki.Settled && finish:
			return nil, fmt.Errorf("there is no old key %q: number %d is the only valid one", name, turn.Number)
		case turn.Phase == pki.Settled:
			return c.Begin(kind, s.Now())
		case finish && !turn.Hurry:
			return c.Hurry(kind), nil
		case turn.Phase == pki.Kept && !turn.Hurry:
			return nil, fmt.Errorf("number %d has been in use since %s, and number %d is valid until %s: run `peer rotate %s --finish` first; "+
				"nothing was changed",
				turn.Number, turn.Made.Format(time.DateOnly), turn.Other.Number, c.Due(kind).Format(time.DateOnly), name)
		default:
			progress("resuming the rotation that began at " + turn.Since.UTC().Format(time.DateTime+" UTC"))
			return nil, nil
		}
	})
	if err != nil {
		return err
	}
	if finish && invalidatedBy[kind] != "" {
		progress("now " + invalidatedBy[kind])
	}
	return s.watchRotation(ctx, []pki.Kind{kind}, progress)
}

// watchRotation reports each phase until the old keys are invalid, or only valid for credentials that they signed for clients.
func (s Service) watchRotation(ctx context.Context, kinds []pki.Kind, progress func(string)) error {
	said := map[string]bool{}
	say := func(line string) {
		if !said[line] {
			said[line] = true
			progress(line)
		}
	}
	err := sleep.Until(ctx, sleep.Poll{Every: pollInterval, Timeout: sleep.Forever}, func() (string, error) {
		cluster, left := s.Self.Cluster(), 0
		for _, kind := range kinds {
			turn := cluster.Turn(kind)
			switch {
			case turn.Phase == pki.Kept && !turn.Hurry:
				say(fmt.Sprintf("%s: number %d is in use everywhere. What number %d signed is valid until %s; `peer rotate %s --finish` "+
					"invalidates it now",
					kind, turn.Number, turn.Other.Number, cluster.Due(kind).Format(time.DateOnly+" 15:04 MST"), kind))
				if invalidatedBy[kind] != "" {
					say("then " + invalidatedBy[kind])
				}
			case turn.Phase == pki.Settled && turn.Number > turn.Condemned:
				say(fmt.Sprintf("%s: number %d is in use, and is the only valid key", kind, turn.Number))
			default:
				left++
				if turn.Phase != pki.Settled {
					say(fmt.Sprintf("%s: %s", kind, describePhase(turn)))
				}
			}
		}
		if standing, err := s.Keyring.Standing(ctx); err == nil {
			for _, name := range standing.Off {
				say(name + " is down: it gets the keys when it comes back")
			}
			for _, name := range standing.Awaited {
				if left > 0 && strings.Contains(name, "(") {
					say("waiting for " + name)
				}
			}
		}
		return sleep.Unless(left == 0, "old keys are still valid"), nil
	})
	if err != nil {
		return errors.New("the rotation continues in the background (`peer rotate` shows its progress)")
	}
	return nil
}
