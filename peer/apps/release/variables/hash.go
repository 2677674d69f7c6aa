package variables

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"strings"
	"unicode/utf8"
)

// Hash is the hash in the names of a Compose project's objects. The salt keeps it from revealing the value.
func Hash(salt []byte, value any) string {
	sum := hmac.New(sha256.New, salt)
	_ = json.MarshalWrite(sum, value, hashedJSON) // the values are strings, maps and API objects
	sum.Write([]byte{'\n'})
	return hex.EncodeToString(sum.Sum(nil))[:10]
}

// hashedJSON is frozen at the encoding of Go 1.26, because the names of deployed objects depend on it.
var hashedJSON = json.JoinOptions(jsonv1.DefaultOptionsV1(), json.WithMarshalers(json.MarshalToFunc(escapeInvalidUTF8)))

// escapeInvalidUTF8 writes each invalid byte as \ufffd. Later versions of Go write that character without an escape.
func escapeInvalidUTF8(encoder *jsontext.Encoder, text string) error {
	if utf8.ValidString(text) {
		return errors.ErrUnsupported
	}
	quoted := []byte{'"'}
	for i, r := range text {
		if r == utf8.RuneError && !strings.HasPrefix(text[i:], string(r)) {
			quoted = append(quoted, `\ufffd`...)
			continue
		}
		one, _ := jsontext.AppendQuote(nil, string(r)) // it is valid
		quoted = append(quoted, one[1:len(one)-1]...)
	}
	return encoder.WriteValue(append(quoted, '"'))
}
