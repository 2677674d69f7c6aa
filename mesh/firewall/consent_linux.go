package firewall

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal/internal/atomicfile"
)

// Consent is the path of an empty file that allows changes to the host's firewall. The file is also the lock between the peer and the commands.
type Consent string

// Given reports whether the file exists.
func (c Consent) Given() bool {
	_, err := os.Stat(string(c))
	return err == nil
}

// Give creates the file.
func (c Consent) Give() error {
	if c.Given() {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(string(c)), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(string(c), nil, atomicfile.Durable)
}

// Apply adds the exceptions where they are missing, and names the firewalls that it has changed. Without consent it does nothing.
func (c Consent) Apply(ctx context.Context, apiPort uint16) (changed []string, err error) {
	err = c.ifGiven(func() error {
		changed, err = apply(ctx, apiPort)
		return err
	})
	return changed, err
}

// Remove deletes the exceptions and keeps the consent, so a running peer adds them again.
func (c Consent) Remove(ctx context.Context) error {
	return c.ifGiven(func() error { return remove(ctx) })
}

// Withdraw deletes the exceptions, and then the consent.
func (c Consent) Withdraw(ctx context.Context) error {
	return c.ifGiven(func() error {
		if err := remove(ctx); err != nil {
			return err
		}
		return os.Remove(string(c))
	})
}

func (c Consent) ifGiven(change func() error) error {
	file, err := os.Open(string(c))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", c, err)
	}
	if !c.Given() { // withdrawn by the previous holder of the lock
		return nil
	}
	return change()
}
