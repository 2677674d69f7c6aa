package retention

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"io"
)

// maxHelmRelease bounds the memory for one release. A Secret has at most 1 MiB, and real releases expand about tenfold.
const maxHelmRelease = 32 << 20

// HelmText returns the JSON in the key "release" of one of Helm's Secrets, which Helm compresses and encodes in base64 once more. Any tenant
// can write such a Secret, so damaged content gives what is readable and no error that would stop the collection.
func HelmText(value []byte) string {
	data, _ := io.ReadAll(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(value)))
	if plain, err := gzip.NewReader(bytes.NewReader(data)); err == nil {
		data, _ = io.ReadAll(io.LimitReader(plain, maxHelmRelease))
	}
	return string(data)
}
