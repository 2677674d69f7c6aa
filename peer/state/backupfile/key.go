package backupfile

import (
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"
)

// Lock lists the recipients of an encrypted backup. An empty Lock means no encryption.
type Lock []age.Recipient

// Key lists the identities that may decrypt a backup.
type Key []age.Identity

// PassphraseLock encrypts with a passphrase. "" returns the empty Lock.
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

// PassphraseKey decrypts with any of the passphrases.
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

// PublicLock encrypts for public keys (`age1…`), separated by commas or spaces. The writer cannot decrypt such a backup.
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

// SecretKey parses a key file of backupkey.New or age-keygen.
func SecretKey(text string) (Key, error) {
	identities, err := age.ParseIdentities(strings.NewReader(text))
	if err != nil {
		return nil, errors.New("it holds no secret key, a line that begins with AGE-SECRET-KEY-1") // age's error may quote the content
	}
	return identities, nil
}
