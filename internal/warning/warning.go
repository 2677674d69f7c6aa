// Package warning gives every warning of a plan or a command a class, which says what the user risks by ignoring it.
//
// Scripts and most people do not read warnings. So nothing that loses data, gives a wrong result or exposes something may be a warning:
// do the right thing, or refuse and name the line or the --allow that ends the refusal.
//
// The class is not printed and not sent. It is for the reader of the code, and for this package's test, which reads the module's source.
// Log lines and Kubernetes Events have no class.
package warning

import (
	"fmt"
	"io"
)

// Class is the worst that happens to a user who ignores a warning.
type Class int

// The classes that a warning may have.
const (
	// Ignored is an option without effect. Data, results and access are the same as with it.
	Ignored Class = iota + 1
	// Downtime is an interruption of a service: now, in an update, or when a host fails.
	Downtime
	// Unavailable is something that will not start or cannot be reached, so that its users see an error.
	Unavailable
	// Cost is money, space or speed, or something that is left over.
	Cost
	// Incomplete is information that is missing from the output, or a check that could not be made.
	Incomplete
	// Failed is a failure that an exit status, an error, `peer status` or `peer why` reports too.
	Failed
	// Surprise is what the user's files or flags ask for, although the user may expect something else. It destroys nothing.
	Surprise
	// Accepted is a risk that the user has accepted with a named flag such as --allow, or is about to confirm. --yes is no such flag.
	// The function that makes the warning must have checked that.
	Accepted
	// Inherent is a limit that no design removes, such as a migration that a rollback cannot revert.
	Inherent
	// Relayed passes on a warning that has got its class elsewhere, or that Kubernetes or a library has made.
	Relayed
)

// The classes that no warning may have. They exist so that a risk can be named honestly while it is being removed.
const (
	// LostData is data that is destroyed, or that a service no longer finds.
	LostData Class = -iota - 1
	// WrongResult is a command that succeeds, after which something else runs, is served or is stored than the user asked for.
	WrongResult
	// Exposure is a secret or a service that others can read or reach, although the user's files protect it.
	Exposure
)

// Textf returns the text of a warning, for a list that is printed elsewhere.
func (Class) Textf(format string, args ...any) string { return fmt.Sprintf(format, args...) }

// Linef returns a warning as a line of output, without the line's end.
func (c Class) Linef(format string, args ...any) string {
	return "warning: " + c.Textf(format, args...)
}

// Sentencef is Linef for the commands whose output is in sentences.
func (c Class) Sentencef(format string, args ...any) string {
	return "Warning: " + c.Textf(format, args...)
}

// Printf prints a warning as a line.
func (c Class) Printf(out io.Writer, format string, args ...any) {
	fmt.Fprintln(out, c.Linef(format, args...))
}
