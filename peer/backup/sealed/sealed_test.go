package sealed

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
)

func TestBadFilesAreRefusedByName(t *testing.T) {
	own, _ := age.GenerateX25519Identity()
	other, _ := age.GenerateX25519Identity()
	var whole, newer bytes.Buffer
	w, err := NewWriter(&whole, other.Recipient().String()+", "+own.Recipient().String(), "a")
	if err != nil {
		t.Fatal(err)
	}
	_, err = io.WriteString(w, "contents")
	encrypted, _ := age.Encrypt(&newer, own.Recipient())
	packed, _ := zstd.NewWriter(encrypted, zstd.WithWindowSize(window))
	_, _ = io.WriteString(packed, `{"format":2,"name":"a"}`+"\n")
	if err := errors.Join(err, w.Close(), packed.Close(), encrypted.Close()); err != nil {
		t.Fatal(err)
	}
	stranger, _ := age.GenerateX25519Identity()
	for _, test := range []struct {
		file       []byte
		key        age.Identity
		name, want string
	}{
		{whole.Bytes(), own, "a", "contents"},
		{whole.Bytes(), stranger, "a", "backup file a is encrypted for another key"},
		{whole.Bytes(), own, "b", "backup file b contains another backup, a"},
		{whole.Bytes()[:whole.Len()-1], own, "a", "backup file a is truncated or damaged"},
		{nil, own, "a", "backup file a is truncated or damaged"},
		{newer.Bytes(), own, "a", "backup file a has format 2"},
	} {
		var got []byte
		err := Read(bytes.NewReader(test.file), []age.Identity{test.key}, test.name, func(r io.Reader) (err error) {
			got, err = io.ReadAll(r)
			return err
		})
		if err != nil {
			got = []byte(err.Error())
		}
		if !strings.HasPrefix(string(got), test.want) {
			t.Errorf("%s, want %s", got, test.want)
		}
	}
}
