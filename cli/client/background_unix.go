//go:build unix

package client

import (
	"os/signal"
	"syscall"
)

// allowBackground keeps the shell from stopping a background process that reads the terminal.
func allowBackground() { signal.Ignore(syscall.SIGTTIN) }
