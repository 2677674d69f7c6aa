package agent

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/placement/replvol"
)

// passphraseCheck is the result for one version of a Secret and one seal. Deriving a key is slow by design, so it is not repeated.
type passphraseCheck struct {
	secretVersion string
	seal          *replvol.Seal
	problem       string
}

// checkPassphrase records whether the volume's Secret still unlocks it, and completes a passphrase change. A mounted volume keeps its key in
// memory, so a wrong Secret would otherwise go unnoticed until the next failover.
func (h *Host) checkPassphrase(ctx context.Context, r *replvol.Record, last passphraseCheck) (check passphraseCheck, err error) {
	pv, err := h.PersistentVolume(ctx, r.Name)
	if err != nil {
		return last, err
	}
	if pv != nil && pv.Spec.CSI.NodeStageSecretRef != nil {
		ref := pv.Spec.CSI.NodeStageSecretRef
		switch secret, err := h.Client.CoreV1().Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{}); {
		case apierrors.IsNotFound(err):
			check.problem = fmt.Sprintf("Secret %s/%s with its passphrase does not exist", ref.Namespace, ref.Name)
		case err != nil:
			return last, err
		case secret.ResourceVersion == last.secretVersion && r.Seal.Equal(last.seal):
			check = last
		default:
			if check, err = h.trySecret(ctx, r, secret); err != nil {
				return last, err
			}
		}
	}
	_, err = h.Volumes.Change(ctx, r.Name, func(now *replvol.Record) error {
		if now.Seal.Equal(r.Seal) || check.problem == "" {
			now.KeyProblem = check.problem
		}
		return nil
	})
	return check, err
}

func (h *Host) trySecret(ctx context.Context, r *replvol.Record, secret *corev1.Secret) (passphraseCheck, error) {
	check, name := passphraseCheck{secretVersion: secret.ResourceVersion, seal: r.Seal}, secret.Namespace+"/"+secret.Name
	key, previous, err := replvol.Unlock(r.Seal, secret.Data)
	if err != nil {
		check.problem = fmt.Sprintf("Secret %s has changed: %v", name, err)
	}
	if !previous {
		return check, nil
	}
	if err := h.Rewrap(ctx, r, key, string(secret.Data[replvol.PassphraseKey])); err != nil {
		return passphraseCheck{problem: fmt.Sprintf("the new passphrase in Secret %s is not in effect: %v", name, err)}, ctx.Err()
	}
	return passphraseCheck{}, nil
}

// Rewrap gives a volume with a known data key another passphrase. Snapshots have no Secret of their own, so they follow the last volume that
// shares their seal.
func (h *Host) Rewrap(ctx context.Context, r *replvol.Record, key []byte, passphrase string) error {
	seal, err := replvol.Wrap(key, passphrase, []byte(rand.Text()))
	if err != nil {
		return err
	}
	var names []string
	sharing := slices.DeleteFunc(h.Volumes.All(), func(o *replvol.Record) bool { return o.Name == r.Name || o.Deleted || !o.Seal.Equal(r.Seal) })
	if !slices.ContainsFunc(sharing, func(o *replvol.Record) bool { return !o.Snapshot }) {
		for _, snapshot := range sharing {
			names = append(names, snapshot.Name)
		}
	}
	for _, name := range append(names, r.Name) { // the volume last: an interrupted change is repeated
		_, err := h.Volumes.Change(ctx, name, func(now *replvol.Record) error {
			if now.Seal != nil && !now.Seal.Equal(r.Seal) { // another peer was faster, with this passphrase or with a later one
				_, err := now.Seal.Key(passphrase)
				return err
			}
			now.Seal, now.KeyProblem = seal, ""
			return nil
		})
		if err != nil {
			return err
		}
	}
	h.Log.Info("changed a volume's passphrase", "volume", r.Name)
	return nil
}
