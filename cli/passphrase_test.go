package cli

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/cli/client"
	"shoal/peer/state/backupfile"
)

// TestPassphraseFiles covers the ways in which the same passphrase is saved, and backups of releases that took the file's bytes for it.
func TestPassphraseFiles(t *testing.T) {
	const phrase = "open sesame"
	for name, test := range map[string]struct{ saved, locked string }{
		"plain":                                  {phrase + "\n", phrase},
		"no end of line":                         {phrase, phrase},
		"Windows":                                {"\xEF\xBB\xBF" + phrase + "\r\nnotes", phrase},
		"byte-order mark, from an older release": {"\xEF\xBB\xBF" + phrase + "\r\n", "\xEF\xBB\xBF" + phrase},
		"random bytes":                           {"\x00\x01\xFF\n\x02", "\x00\x01\xFF"},
	} {
		t.Run(name, func(t *testing.T) {
			flags := client.PassphraseFlags{PassphraseFile: filepath.Join(t.TempDir(), "passphrase")}
			if err := os.WriteFile(flags.PassphraseFile, []byte(test.saved), 0o600); err != nil {
				t.Fatal(err)
			}
			key, err := backupKey("", flags)
			if err != nil {
				t.Fatal(err)
			}
			if _, _, err := backupfile.Verify(lockedBackup(t, test.locked), key); err != nil {
				t.Error(err)
			}
		})
	}
	empty := client.PassphraseFlags{PassphraseFile: filepath.Join(t.TempDir(), "empty")}
	if err := os.WriteFile(empty.PassphraseFile, []byte("\xEF\xBB\xBF\r\nsecond"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := empty.Read(); err == nil || !strings.Contains(err.Error(), "is empty") {
		t.Errorf("an empty first line: %v", err)
	}
}

func lockedBackup(t *testing.T, passphrase string) io.Reader {
	t.Helper()
	var file bytes.Buffer
	lock, err := backupfile.PassphraseLock(passphrase)
	if err != nil {
		t.Fatal(err)
	}
	w, err := backupfile.NewWriter(&file, lock, backupfile.Head{Cluster: "c", Time: time.Unix(0, 0), Format: backupfile.Format}, []byte("{}"))
	if err == nil {
		_, err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return &file
}
