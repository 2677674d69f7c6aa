package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/stdio"
	"shoal/peer/pki"
	"shoal/peer/wire/adminapi"
)

// rotateCommand shows and replaces the keys that all peers share.
type rotateCommand struct {
	Key    string `arg:"" optional:"" help:"The key to rotate: ca, gossip, encryption or tokens (of service accounts). Omit to show the keys."`
	Finish bool   `help:"Invalidate the previous key and everything it signed, once no peer depends on it."`
	Output string `short:"o" help:"Output format of the list: text or json." enum:"text,json" default:"text"`
	stdio.Consent
}

// Run rotates one key, or lists all keys.
func (r *rotateCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if r.Key != "" {
		return r.rotate(ctx, root.local(), std)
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

// rotate asks for confirmation only with --finish. Until then the previous key stays valid, so nothing is lost.
func (r *rotateCommand) rotate(ctx context.Context, peer *adminapi.Client, std stdio.Streams) error {
	consent := stdio.Consent{Yes: r.Yes || !r.Finish, DryRun: r.DryRun}
	return consent.Approve(ctx, std, stdio.Change{
		Plan:     func() error { return r.plan(ctx, peer, std.Out) },
		Question: "Invalidate the previous key?",
		Apply: func() error {
			return peer.Rotate(ctx, r.Key, r.Finish, func(line string) { fmt.Fprintln(std.Out, line) })
		},
		InScripts: true,
	})
}

func (r *rotateCommand) plan(ctx context.Context, peer *adminapi.Client, out io.Writer) error {
	keys, err := peer.Keys(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(keys, func(key adminapi.Key) bool { return key.Name == r.Key })
	switch {
	case i < 0:
		return fmt.Errorf("there is no key %q: `peer rotate` lists the keys", r.Key)
	case r.Finish && keys[i].Phase == string(pki.Settled):
		return fmt.Errorf("there is no old key %q: number %d is the only valid one", r.Key, keys[i].Number)
	}
	fmt.Fprintf(out, "Key %s: %s\n", r.Key, keys[i].State)
	if !r.Finish {
		fmt.Fprintln(out, "- every peer gets a new key; a rotation that has begun is resumed instead")
		return nil
	}
	fmt.Fprintln(out, "- the previous key becomes invalid as soon as no peer depends on it")
	switch pki.Kind(r.Key) {
	case pki.KeyCA:
		fmt.Fprintln(out, "- every kubeconfig from before the rotation is refused; `peer kubeconfig` issues new ones")
	case pki.KeyTokens:
		fmt.Fprintln(out, "- service account tokens from before the rotation are refused; pods already have new ones")
	}
	return nil
}

// age formats a duration in whole days, or to the second if it is less than a day.
func age(d time.Duration) string {
	if days := int(d / (24 * time.Hour)); days > 0 {
		return fmt.Sprintf("%dd", days)
	}
	return d.Round(time.Second).String()
}

// revokeCommand revokes a node or a user.
type revokeCommand struct {
	Peer string `arg:"" name:"name" help:"A node, as NAME or node/NAME, or user/NAME. Revoke a node from another peer."`
	stdio.Consent
}

// Run revokes a node or a user, and prints the remaining steps.
func (r *revokeCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if user, isUser := strings.CutPrefix(r.Peer, "user/"); isUser {
		return r.Approve(ctx, std, userRevocation(ctx, root, std, user))
	}
	node := strings.TrimPrefix(r.Peer, "node/")
	return r.Approve(ctx, std, stdio.Change{
		Plan:     func() error { return planRevocation(ctx, root.local(), node, std.Out) },
		Question: "Revoke " + node + "?",
		Apply: func() error {
			return root.local().RevokePeer(ctx, node, func(line string) { fmt.Fprintln(std.Out, line) })
		},
	})
}

func planRevocation(ctx context.Context, peer *adminapi.Client, node string, out io.Writer) error {
	revocation, err := peer.CheckRevoke(ctx, node)
	if err != nil {
		return err
	}
	if revocation.KeepsKeys {
		_, err = fmt.Fprintf(out, `Plan:
- guest %s is refused by every peer, its Node is deleted, and its pods are replaced elsewhere
- the token that it joined with is deleted
- the Secrets that it was served are listed; no key is rotated
- the data of its local volumes stays on its disk
`, node)
		return err
	}
	_, err = fmt.Fprintf(out, `Plan:
- %s is refused by every peer, its Node is deleted, and its pods are replaced elsewhere
- all join tokens are deleted
- the CA, the gossip key, the encryption key and the service account key are rotated, and the old keys become invalid
- every existing kubeconfig is refused; pods get new tokens automatically
`, node)
	return err
}

// setTrustCommand turns a guest into a full peer, or the reverse.
type setTrustCommand struct {
	Peer  string `arg:"" help:"Name of the peer. Run the command on another full peer."`
	Trust string `arg:"" help:"full or guest." enum:"full,guest"`
	stdio.Consent
}

// Run changes the trust, and waits until the peer has restarted.
func (s *setTrustCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	trust := adminapi.Trusted
	if s.Trust == adminapi.Guest {
		trust = adminapi.Guest
	}
	call := func(apply bool) error {
		return root.local().SetTrust(ctx, s.Peer, trust, apply, func(line string) { fmt.Fprintln(std.Out, line) })
	}
	return s.Approve(ctx, std, stdio.Change{
		Plan:     func() error { return call(false) },
		Question: "Change the trust of " + s.Peer + "?",
		Apply:    func() error { return call(true) },
	})
}
