package volumeadmin

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/state/records"
	"shoal/placement/replvol"
)

// SetPassphrase implements adminapi.VolumeCalls. At every step the Secret unlocks all of its volumes, so the change may be interrupted.
func (s Service) SetPassphrase(ctx context.Context, volume string, passphrase []byte, progress func(string)) error {
	host, r, err := s.find(ctx, volume)
	if err != nil {
		return err
	}
	pv, err := host.PersistentVolume(ctx, r.Name)
	switch {
	case err != nil:
		return err
	case r.Seal == nil || pv == nil || pv.Spec.CSI.NodeStageSecretRef == nil:
		return fmt.Errorf("%s is not an encrypted volume with a Secret", volume)
	case len(bytes.TrimSpace(passphrase)) == 0:
		return errors.New("the new passphrase is empty")
	}
	ref := pv.Spec.CSI.NodeStageSecretRef
	secrets := host.Client.CoreV1().Secrets(ref.Namespace)
	secret, err := secrets.Get(ctx, ref.Name, metav1.GetOptions{})
	if err == nil { // completes an earlier change, and proves that the Secret unlocks all its volumes
		_, err = rewrapAll(ctx, host, secret)
	}
	if err == nil {
		secret.Data[replvol.PreviousPassphraseKey] = secret.Data[replvol.PassphraseKey]
		secret.Data[replvol.PassphraseKey] = passphrase
		secret, err = secrets.Update(ctx, secret, metav1.UpdateOptions{})
	}
	if err != nil {
		return fmt.Errorf("%w; the passphrase was not changed", err)
	}
	claims, err := rewrapAll(ctx, host, secret)
	if err == nil {
		delete(secret.Data, replvol.PreviousPassphraseKey)
		_, err = secrets.Update(ctx, secret, metav1.UpdateOptions{})
	}
	if err != nil {
		return fmt.Errorf("%w; the Secret has both passphrases now, and unlocks all its volumes: run the command again", err)
	}
	for _, claim := range claims {
		progress("Changed the passphrase of " + claim + ".")
	}
	progress(fmt.Sprintf("Secret %s/%s has the new passphrase. Keep the old one as long as you keep older backups.", ref.Namespace, ref.Name))
	return nil
}

// rewrapAll gives all volumes of a Secret its current passphrase, and returns their claims.
func rewrapAll(ctx context.Context, host *Host, secret *corev1.Secret) (claims []string, err error) {
	pvs, err := host.persistentVolumes(ctx)
	if err != nil {
		return nil, err
	}
	for _, pv := range pvs {
		if ref := pv.Spec.CSI.NodeStageSecretRef; ref == nil || ref.Namespace != secret.Namespace || ref.Name != secret.Name {
			continue
		}
		r, err := host.Volumes.Read(ctx, pv.Spec.CSI.VolumeHandle)
		if errors.Is(err, records.ErrNoVolume) || err == nil && (r.Seal == nil || r.Deleted) {
			continue
		}
		if err != nil {
			return nil, err
		}
		key, previous, err := replvol.Unlock(r.Seal, secret.Data)
		if previous {
			err = host.Rewrap(ctx, r, key, string(secret.Data[replvol.PassphraseKey]))
		}
		if err != nil {
			return nil, fmt.Errorf("volume %s with Secret %s/%s: %w", r.Claim, secret.Namespace, secret.Name, err)
		}
		claims = append(claims, r.Claim)
	}
	return claims, nil
}
