// Package podexec defines the operations that `peer compose` needs of a node, and that Kubernetes lacks. They travel as the command of pods/exec,
// so RBAC, admission and the audit log treat them as any other command:
//
//	shoal.io/exec REQUEST [COMMAND...]
//
// REQUEST is a [Request] as JSON.
package podexec

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// Marker is the first word of the command.
const Marker = "shoal.io/exec"

// Idle is a container's whole command. The node then runs a process of its own that exits with 0 at SIGTERM and does nothing else. It
// keeps a container's files accessible, whatever the image contains.
const Idle = "shoal.io/idle"

// Op is an operation.
type Op string

// The operations.
const (
	// Exec runs COMMAND.
	Exec Op = "exec"
	// Attach connects to the container's main process, with all its output so far. The container may have exited.
	Attach Op = "attach"
	// Read writes Path to the standard output, as an archive of package filecopy.
	Read Op = "read"
	// Write copies such an archive from the standard input to Path, and Extract any tar archive into the directory Path.
	Write   Op = "write"
	Extract Op = "extract"
	// Kill sends Signal to the container's main process.
	Kill Op = "kill"
	// ListDisplaced writes the files at or below Path that deliveries have displaced, as a JSON list of delivery.Displaced. RestoreDisplaced also
	// puts them back, and needs ID. Yield lets the next delivery overwrite the file Path.
	ListDisplaced    Op = "list-displaced"
	RestoreDisplaced Op = "restore-displaced"
	Yield            Op = "yield"
)

// Completed is the exit code with which all operations but Exec succeed. A client cannot tell the exit code 0 from a lost connection.
const Completed = 200

// MaxEnvSize bounds Request.EnvSize.
const MaxEnvSize = 1 << 20

// Request describes an operation.
type Request struct {
	Op Op `json:"op"`

	// User is USER[:GROUP].
	User string `json:"user,omitempty"`
	Dir  string `json:"dir,omitempty"`
	// EnvSize is the number of bytes at the start of the standard input that hold variables, as NAME=VALUE separated by NUL. Values are often
	// passwords, and the command is in the audit log.
	EnvSize int `json:"envSize,omitempty"`
	// Detach leaves the command running, and discards its output.
	Detach bool `json:"detach,omitempty"`

	Path string `json:"path,omitempty"`
	// Follow reads the target of Path if that is a symbolic link.
	Follow bool `json:"follow,omitempty"`
	// Chown gives written files to the container's user.
	Chown bool `json:"chown,omitempty"`
	// ID selects displaced files.
	ID string `json:"id,omitempty"`

	// Signal is a name, with or without SIG, or a number.
	Signal string `json:"signal,omitempty"`
}

// Command returns the command for pods/exec.
func (r Request) Command(command ...string) []string {
	text, _ := json.Marshal(r) // strings, numbers and booleans
	return append([]string{Marker, string(text)}, command...)
}

// Parse reads a command that begins with Marker. It refuses the options of a newer client.
func Parse(words []string) (r Request, command []string, err error) {
	if len(words) < 2 {
		return r, nil, errors.New(Marker + " needs a request")
	}
	decoder := json.NewDecoder(strings.NewReader(words[1]))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&r); err != nil {
		return r, nil, fmt.Errorf("the request of %s: %w", Marker, err)
	}
	if r.EnvSize < 0 || r.EnvSize > MaxEnvSize {
		return r, nil, fmt.Errorf("the variables may have %d bytes", MaxEnvSize)
	}
	return r, words[2:], nil
}

// NeedsRoot reports whether a command of pods/exec may act as another user than the container's. A request that this version cannot read may.
func NeedsRoot(words []string) bool {
	if len(words) == 0 || words[0] != Marker {
		return false
	}
	r, _, err := Parse(words)
	return err != nil || r.User != "" || r.Op != Exec && r.Op != Attach
}

// Process holds a command's overrides of the container's settings. The zero value changes nothing.
type Process struct {
	// Env are NAME=VALUE, on top of the container's.
	Env  []string
	Dir  string
	User *User
}

// User has the IDs that the container sees.
type User struct {
	UID, GID uint32
	Groups   []uint32
}
