// Package backupkey generates the key pair of scheduled backups. It is apart from package backupfile because the client may not import the store.
package backupkey

import (
	"fmt"

	"filippo.io/age"
)

// New generates a key pair: the text of a file that opens backups, and the public key to encrypt them for.
func New() (text, public string, err error) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return "", "", fmt.Errorf("generate a key: %w", err)
	}
	public = identity.Recipient().String()
	return "# Opens backups that are encrypted for the public key " + public + "\n" + identity.String() + "\n", public, nil
}
