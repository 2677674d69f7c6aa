// Package archive packs users' files as tar archives and extracts them, for `peer volume import` and `export`, `peer compose cp` and the
// images of uploaded files. It is portable: nodes and the client both use it.
//
// An archive is not trusted. Every write goes through an [os.Root], and no entry is created below a symbolic link.
//
// Only the export of a volume does not use [Packer]. Package filetree converts the stream in which it migrates volumes, so that an export and a
// migration keep the same files and attributes.
package archive

import "fmt"

// EntryError is a failure to pack or to extract one entry.
type EntryError struct {
	Name string
	Err  error
}

func (e *EntryError) Error() string { return fmt.Sprintf("%.200q: %v", e.Name, e.Err) }
func (e *EntryError) Unwrap() error { return e.Err }
