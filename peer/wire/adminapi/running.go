package adminapi

import "shoal/internal/rules/protocol"

// Running is a peer's report on its binary and health to the process that drives an upgrade.
type Running struct {
	Version string `json:"version"`
	// Level is read with [protocol.Of].
	Level protocol.Level `json:"level,omitempty"`
	// Digest is the SHA-256 of the binary, in hexadecimal.
	Digest  string            `json:"digest,omitempty"`
	Arch    string            `json:"arch,omitempty"`
	Formats map[string]Format `json:"formats,omitempty"`
	// Busy is the reason why the peer is unhealthy or not ready yet, and empty for a healthy peer. No other peer may be restarted
	// while it is set.
	Busy string `json:"busy,omitempty"`
	// Last is the state of the last attempt to replace the binary, or nil if there was none.
	Last *Exchange `json:"last,omitempty"`
}

// Starting is Running.Busy of a peer that does not serve yet.
const Starting = "it is starting"

// Exchange is one attempt to replace a peer's binary.
type Exchange struct {
	Digest  string `json:"digest"`
	Version string `json:"version"`
	// Ended is set once the attempt has finished. If it failed, Error is the reason why the previous binary runs again.
	Ended bool   `json:"ended"`
	Error string `json:"error,omitempty"`
}

// Format is a binary's support for one on-disk or wire format: it reads versions Oldest to Newest, and writes version Writes.
type Format struct {
	Oldest int `json:"oldest"`
	Newest int `json:"newest"`
	Writes int `json:"writes"`
}
