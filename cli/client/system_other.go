//go:build !linux

package client

import (
	"errors"
	"os"
)

// privateCopy returns the path of a temporary file with text, which only this user can read.
func privateCopy(text string) (path string, remove func(), err error) {
	file, err := os.CreateTemp("", "shoal-manifest-*")
	if err != nil {
		return "", nil, err
	}
	remove = func() { _ = os.Remove(file.Name()) }
	_, err = file.WriteString(text)
	if err = errors.Join(err, file.Close()); err != nil {
		remove()
	}
	return file.Name(), remove, err
}
