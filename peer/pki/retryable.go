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

// RetryableError marks an error that can clear without a change to this peer, such as a peer that is not up yet or a clock that
// is not synchronized yet.
type RetryableError struct{ Err error }

func (e RetryableError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e RetryableError) Unwrap() error { return e.Err }

// IsRetryable reports whether the operation that returned err is worth retrying.
func IsRetryable(err error) bool {
	var retryable RetryableError
	return errors.As(err, &retryable)
}

// retryable reports whether the same request may be accepted later: once the store is available, the clocks agree, or the rate limit resets.
func (r *Refusal) retryable() bool {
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
