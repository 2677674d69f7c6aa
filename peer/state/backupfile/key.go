package backupfile

import (
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"
)

// Lock is what a backup is encrypted for. An empty one leaves it in the clear.
type Lock []age.Recipient

// Key opens encrypted backups. An empty one opens none.
type Key []age.Identity

// PassphraseLock encrypts with a passphrase; "" is the empty lock.
func PassphraseLock(passphrase string) (Lock, error) {
	if passphrase == "" {
		return nil, nil
	}
	recipient, err := age.NewScryptRecipient(passphrase)
	if err != nil {
		return nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	return Lock{recipient}, nil
}

// PassphraseKey opens what any of the passphrases opens.
func PassphraseKey(passphrases ...string) (Key, error) {
	var key Key
	for _, passphrase := range passphrases {
		if passphrase == "" {
			continue
		}
		identity, err := age.NewScryptIdentity(passphrase)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrPassphrase, err)
		}
		key = append(key, identity)
	}
	return key, nil
}

// PublicLock encrypts for public keys, `age1…` with commas or spaces between them. Whoever encrypts so cannot read what he wrote.
func PublicLock(keys string) (Lock, error) {
	var lock Lock
	for _, key := range strings.FieldsFunc(keys, func(r rune) bool { return r == ',' || r == ' ' || r == '\n' }) {
		if strings.HasPrefix(key, "AGE-SECRET-KEY-") {
			return nil, errors.New("this is the secret key, which must stay outside the cluster: use the public key, which begins with age1")
		}
		recipient, err := age.ParseX25519Recipient(key)
		if err != nil {
			return nil, fmt.Errorf("%q is not a public key such as age1…: `peer backup key FILE` creates one", key)
		}
		lock = append(lock, recipient)
	}
	if len(lock) == 0 {
		return nil, errors.New("no public key is given: `peer backup key FILE` creates one")
	}
	return lock, nil
}

// SecretKey reads the text of a key file, as backupkey.New and age-keygen make them.
func SecretKey(text string) (Key, error) {
	identities, err := age.ParseIdentities(strings.NewReader(text))
	if err != nil {
		return nil, errors.New("it holds no secret key, a line that begins with AGE-SECRET-KEY-1") // the library's words may quote the content
	}
	return identities, nil
}
