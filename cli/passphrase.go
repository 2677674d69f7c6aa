package cli

import (
	"fmt"
	"os"

	"shoal/cli/client"
	"shoal/internal/textfile"
	"shoal/peer/state/backupfile"
)

// backupKey returns the key that decrypts a backup. It includes both forms of a passphrase (see PassphraseFlags.Forms).
func backupKey(keyFile string, flags client.PassphraseFlags) (backupfile.Key, error) {
	passphrase, bytes, err := flags.Forms()
	if err != nil {
		return nil, err
	}
	if passphrase == bytes {
		bytes = ""
	}
	key, err := backupfile.PassphraseKey(passphrase, bytes)
	if err != nil || keyFile == "" {
		return key, err
	}
	var text string
	if keyFile == "-" {
		text, err = textfile.ReadAll(os.Stdin, 1<<20)
	} else {
		text, err = textfile.Read(keyFile)
	}
	if err != nil {
		return nil, fmt.Errorf("secret key: %w", err)
	}
	secret, err := backupfile.SecretKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", keyFile, err)
	}
	return append(key, secret...), nil
}
