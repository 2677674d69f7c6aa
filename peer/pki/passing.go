package pki

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
)

// Passing marks an error that can clear without a change to this peer, such as a peer that is not up yet or a clock that is not synchronized yet.
type Passing struct{ Err error }

func (p Passing) Error() string { return p.Err.Error() }

// Unwrap returns the underlying error.
func (p Passing) Unwrap() error { return p.Err }

// Passes reports whether the operation that returned err is worth retrying.
func Passes(err error) bool {
	var passing Passing
	return errors.As(err, &passing)
}

// passes reports whether the same request may be accepted later: once the store is available, the clocks agree, or the rate limit resets.
func (r *Refusal) passes() bool {
	return r.Reason == ReasonUnavailable || r.Reason == ReasonClock || r.Reason == ReasonTooMany
}

// interrupted reports whether a TLS handshake failed as it does with a peer that is starting or stopping. Any other failure means that the
// server is not a peer, so a retry would not help.
func interrupted(err error) bool {
	var errno syscall.Errno
	var garbage tls.RecordHeaderError
	switch {
	case errors.As(err, &garbage):
		return false
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, context.DeadlineExceeded),
		errors.Is(err, os.ErrDeadlineExceeded):
		return true
	case errors.As(err, &errno):
		return true
	}
	return strings.HasSuffix(err.Error(), "tls: no application protocol") // RFC 7301's alert: the peer does not serve this protocol yet
}
