package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"shoal/cli/client/stdio"
	"shoal/peer/ops/adminapi"
)

// rotateCommand shows and replaces the keys that all peers share.
type rotateCommand struct {
	Key    string `arg:"" optional:"" help:"The key to rotate: ca, gossip, encryption or tokens (of service accounts). Omit to show the keys."`
	Finish bool   `help:"Invalidate the previous key and everything it signed, once no peer depends on it."`
	Output string `short:"o" help:"Output format of the list: text or json." enum:"text,json" default:"text"`
}

// Run replaces one key, or prints all.
func (r *rotateCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if r.Key != "" {
		return root.local().Rotate(ctx, r.Key, r.Finish, func(line string) { fmt.Fprintln(std.Out, line) })
	}
	if r.Finish {
		return errors.New("--finish needs a key: peer rotate KEY --finish")
	}
	keys, err := root.local().Keys(ctx)
	if err != nil {
		return err
	}
	if r.Output == "json" {
		encoder := json.NewEncoder(std.Out)
		encoder.SetIndent("", "  ")
		return encoder.Encode(keys)
	}
	table := stdio.NewTable(std.Out, "KEY", "NUMBER", "AGE", "ENDS", "STATE")
	for _, key := range keys {
		ends := "-"
		if !key.Ends.IsZero() {
			ends = key.Ends.Format(time.DateOnly)
		}
		table.Row(key.Name, fmt.Sprint(key.Number), age(time.Since(key.Made)), ends, key.State)
	}
	return table.Print(std.Out)
}

// age is a duration as kubectl prints it, in days once there are some.
func age(d time.Duration) string {
	if days := int(d / (24 * time.Hour)); days > 0 {
		return fmt.Sprintf("%dd", days)
	}
	return d.Round(time.Second).String()
}

// revokeCommand shuts a peer out.
type revokeCommand struct {
	Peer string `arg:"" help:"Name of the peer to revoke. Run the command on another peer."`
	Yes  bool   `help:"Revoke. Without --yes, the command only shows what would be done."`
}

// Run shuts the peer out and says what remains to be done.
func (r *revokeCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if !r.Yes {
		revocation, err := root.local().CanShutOut(ctx, r.Peer)
		if err != nil && !errors.Is(err, adminapi.ErrUnknownCall) {
			return err
		}
		if revocation.KeepsKeys {
			_, err = fmt.Fprintf(std.Out, `Nothing was changed. With --yes:
- guest %s is refused by every peer, its Node is deleted, and its pods are replaced elsewhere
- the token that it joined with is deleted
- the Secrets that it was served are listed; no key is rotated
- the data of its local volumes stays on its disk
`, r.Peer)
			return err
		}
		_, err = fmt.Fprintf(std.Out, `Nothing was changed. With --yes:
- %s is refused by every peer, its Node is deleted, and its pods are replaced elsewhere
- all join tokens are deleted
- the CA, the gossip key, the encryption key and the service account key are rotated, and the old keys become invalid
- every existing kubeconfig is refused; pods get new tokens automatically
`, r.Peer)
		return err
	}
	return root.local().ShutOut(ctx, r.Peer, func(line string) { fmt.Fprintln(std.Out, line) })
}

// setTrustCommand turns a guest into a full peer, or the reverse.
type setTrustCommand struct {
	Peer  string `arg:"" help:"Name of the peer. Run the command on another full peer."`
	Trust string `arg:"" help:"trusted or guest." enum:"trusted,guest"`
	Yes   bool   `help:"Change the trust. Without --yes, the command only shows what would be done."`
}

// Run changes the trust, and waits until the peer has restarted.
func (s *setTrustCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return root.local().SetTrust(ctx, s.Peer, s.Trust, s.Yes, func(line string) { fmt.Fprintln(std.Out, line) })
}
