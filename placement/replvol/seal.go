package replvol

import (
	"bytes"
	"crypto/pbkdf2"
	"crypto/sha512"
	"crypto/subtle"
	"errors"
	"strings"
)

// The keys in the Secret of an encrypted volume. The previous passphrase is set while the passphrase is being changed.
const (
	PassphraseKey         = "passphrase"
	PreviousPassphraseKey = "previous-passphrase"
)

// rounds of PBKDF2 with SHA-512, from OWASP's Password Storage Cheat Sheet.
const rounds = 210_000

const keySize = 64

// Seal turns the passphrase of an encrypted volume into its data key, and detects a wrong passphrase.
//
// The data key of a new volume is derived from its first passphrase and a random salt. It never changes. Changing the
// passphrase discards that salt and stores the data key wrapped: XORed with a key derived from the new passphrase and a new salt, which is used
// only once. Check authenticates the result.
type Seal struct {
	// Salt is the salt, or wrappedPrefix, the wrapped key and the salt.
	Salt []byte `json:"salt" merge:"key"`
	// Check is a hash of the data key.
	Check []byte `json:"check"`
}

// wrappedPrefix begins no salt, because salts are base32 text.
const wrappedPrefix = "\x00wrapped1"

var (
	errNoPassphrase    = errors.New("the Secret has no key " + PassphraseKey)
	errWrongPassphrase = errors.New("the passphrase is not the one that the volume is encrypted with")
)

// NewSeal creates the seal of a new volume from a random salt.
func NewSeal(passphrase string, salt []byte) (*Seal, error) {
	key, err := derive(passphrase, salt)
	check := sha512.Sum512_256(key)
	return &Seal{Salt: bytes.Clone(salt), Check: check[:]}, err
}

// Key returns the 64-byte data key for AES-256 in XTS mode.
func (s *Seal) Key(passphrase string) ([]byte, error) {
	wrapped, salt := make([]byte, keySize), s.Salt
	if rest, is := bytes.CutPrefix(salt, []byte(wrappedPrefix)); is && len(rest) > keySize {
		wrapped, salt = rest[:keySize], rest[keySize:]
	}
	key, err := derive(passphrase, salt)
	if err != nil {
		return nil, err
	}
	subtle.XORBytes(key, key, wrapped)
	if check := sha512.Sum512_256(key); subtle.ConstantTimeCompare(check[:], s.Check) != 1 {
		return nil, errWrongPassphrase
	}
	return key, nil
}

// Unlock returns the data key for the contents of a Secret, and whether it took the previous passphrase.
func Unlock[Text string | []byte](s *Seal, secret map[string]Text) (key []byte, previous bool, err error) {
	if key, err = s.Key(string(secret[PassphraseKey])); err == nil {
		return key, false, nil
	}
	if key, failed := s.Key(string(secret[PreviousPassphraseKey])); failed == nil {
		return key, true, nil
	}
	return nil, false, err
}

// Wrap returns a seal that yields an existing data key for another passphrase. The salt must be random and new.
func Wrap(key []byte, passphrase string, salt []byte) (*Seal, error) {
	wrapped, err := derive(passphrase, salt)
	if err != nil {
		return nil, err
	}
	subtle.XORBytes(wrapped, wrapped, key)
	check := sha512.Sum512_256(key)
	return &Seal{Salt: bytes.Join([][]byte{[]byte(wrappedPrefix), wrapped, salt}, nil), Check: check[:]}, nil
}

// SameKey reports whether two seals protect the same data key. Either may be nil.
func (s *Seal) SameKey(other *Seal) bool {
	return s != nil && other != nil && bytes.Equal(s.Check, other.Check)
}

// Equal reports whether two seals also take the same passphrase. Either may be nil.
func (s *Seal) Equal(other *Seal) bool { return s.SameKey(other) && bytes.Equal(s.Salt, other.Salt) }

// derive ignores a byte-order mark and trailing newlines, so a passphrase from a file equals the same one typed.
func derive(passphrase string, salt []byte) ([]byte, error) {
	if passphrase = strings.TrimRight(strings.TrimPrefix(passphrase, "\ufeff"), "\r\n"); passphrase == "" {
		return nil, errNoPassphrase
	}
	return pbkdf2.Key(sha512.New, passphrase, salt, rounds, keySize)
}
