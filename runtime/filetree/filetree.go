// Package filetree copies a directory tree through a stream and verifies the copy. `peer volume migrate` uses it to move the files of a claim, and
// package seed to fill a new one. `peer volume export` and `import` use it to read and write tar archives.
//
// A copy keeps file contents, holes, owners, modes, modification times, extended attributes (which include ACLs and file capabilities), hard links,
// symbolic links and special files. The tree belongs to a pod and the caller is root, so every access is relative to an open directory and no
// symbolic link is followed.
package filetree

import (
	"encoding/json"
	"fmt"
	"io"
)

// Command is the subcommand of peer-volumes that calls [Run]: `peer-volumes tree OPERATION DIR`.
const Command = "tree"

// Operation is what [Run] does with a directory.
type Operation string

// The operations.
const (
	OpSummarize Operation = "summarize" // writes a Summary as JSON
	OpSend      Operation = "send"      // writes the tree
	OpReceive   Operation = "receive"   // replaces the tree with the one that it reads
	OpDigest    Operation = "digest"    // writes the checksum of the tree
	OpExport    Operation = "export"    // writes the tree as a tar archive
	OpImport    Operation = "import"    // replaces the tree with what SendArchive sends, and writes archive.Totals as JSON

	OpExportData Operation = "export-data" // is OpExport for the subdirectory dataDir
)

// dataDir is the part of a Compose project's volume that its services see.
const dataDir = "data"

// Reads reports whether an operation has input.
func (op Operation) Reads() bool { return op == OpReceive || op == OpImport }

// Run performs one operation on a directory.
func Run(op Operation, dir string, in io.Reader, out io.Writer) error {
	switch op {
	case OpSummarize:
		summary, err := Summarize(dir)
		if err != nil {
			return err
		}
		return json.NewEncoder(out).Encode(summary)
	case OpSend:
		return Send(dir, out)
	case OpReceive:
		return Receive(dir, in)
	case OpExport:
		return Export(dir, out)
	case OpExportData:
		return ExportData(dir, out)
	case OpImport:
		totals, err := Import(dir, in)
		if err != nil {
			return err
		}
		return json.NewEncoder(out).Encode(totals)
	case OpDigest:
		digest, err := Digest(dir)
		if err == nil {
			_, err = io.WriteString(out, digest)
		}
		return err
	default:
		return fmt.Errorf("unknown operation %q", op)
	}
}

// The stream is a gob sequence of entries, depth first. A directory is followed by its children and an end entry, a regular file by its data
// entries and an end entry.
type entry struct {
	Kind kind
	Name string

	Mode, UID, GID uint32 // Mode includes the file type
	Seconds, Nanos int64  // modification time
	Size           int64
	Device         uint64
	Target         string // of a symbolic link; for a hard link, the first path of the file, relative to the root
	Attributes     []attribute

	Offset int64
	Data   []byte
}

type attribute struct {
	Name  string
	Value []byte
}

type kind uint8

const (
	kindFile kind = iota + 1
	kindHardLink
	kindData
	kindEnd
)

// lostAndFound belongs to an ext4 file system, not to its user. It is left out while it is empty.
const lostAndFound = "lost+found"

// procPath names a file through its open directory, for the system calls that have no *at variant.
func procPath(dir int, name string) string { return fmt.Sprintf("/proc/self/fd/%d/%s", dir, name) }
