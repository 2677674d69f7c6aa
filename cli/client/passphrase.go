package client

import (
	"fmt"
	"os"
	"strings"

	"shoal/internal/textfile"
)

// PassphraseFlags say how a backup is locked.
type PassphraseFlags struct {
	PassphraseFile string `help:"File with a passphrase that encrypts the backup (in its first line)." placeholder:"FILE"`
}

// Read returns the passphrase, or "" if no file is named.
func (p PassphraseFlags) Read() (string, error) {
	passphrase, _, err := p.Forms()
	return passphrase, err
}

// Forms returns the passphrase, and the first line's bytes as they are in the file. The two differ where an editor saved a byte-order mark
// or UTF-16; backups of releases that knew neither are locked with the bytes.
func (p PassphraseFlags) Forms() (passphrase, bytes string, err error) {
	if p.PassphraseFile == "" {
		return "", "", nil
	}
	content, err := os.ReadFile(p.PassphraseFile)
	if err != nil {
		return "", "", fmt.Errorf("passphrase: %w", err)
	}
	return passphraseIn(content, p.PassphraseFile)
}

// passphraseIn is Forms for the content of a file.
func passphraseIn(content []byte, name string) (passphrase, bytes string, err error) {
	bytes, _, _ = strings.Cut(string(content), "\n")
	bytes = strings.TrimSuffix(bytes, "\r")
	if text, err := textfile.Decode(content); err == nil {
		passphrase, _, _ = strings.Cut(text, "\n")
	} else {
		passphrase = bytes // random bytes are a passphrase too
	}
	if passphrase == "" {
		return "", "", fmt.Errorf("passphrase: the first line of %s is empty", name)
	}
	return passphrase, bytes, nil
}
