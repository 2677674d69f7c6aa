package logs

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/logapi"
)

// Failure is the exit of a container with its last lines.
type Failure struct {
	logapi.Exit
	Lines []string `json:"lines,omitempty"`
}

// LastFailure returns the last container of a target that failed up to a time, or nil, and the nodes that could not be asked. Its pod may be gone.
func LastFailure(ctx context.Context, cluster *connect.Cluster, namespace string, target logapi.Target, until time.Time,
	lines int) (last *Failure, missing []string, err error) {
	var texts []string
	query := logapi.Query{Targets: []logapi.Target{target}, Until: until, Tail: &lines, LastFailure: true}
	err = Stream(ctx, cluster, namespace, query, func(r *logapi.Record) error {
		switch {
		case r.Line != nil:
			texts = append(texts, strings.TrimSuffix(r.Line.Text[:min(len(r.Line.Text), maxFailureLine)], "\r"))
		case r.Exit != nil:
			last = &Failure{Exit: *r.Exit, Lines: texts}
		case r.Trailer != nil && r.Trailer.State != logapi.Complete:
			missing = append(missing, r.Trailer.Node)
		}
		return nil
	})
	return last, missing, err
}

// maxFailureLine is in bytes.
const maxFailureLine = 4 << 10

// Print writes the failure, and the command for the whole log.
func (f *Failure) Print(out io.Writer) {
	stdio.Paragraph(out, "", fmt.Sprintf("Last failure: container %s of pod %s exited with code %d%s at %s, on node %s.",
		f.Container, f.Pod, f.Code, exitReason(f.Reason), f.Time.Local().Format(time.DateTime), f.Node))
	for _, line := range f.Lines {
		fmt.Fprintln(out, "  | "+stdio.Plain(line))
	}
	fmt.Fprintln(out, stdio.Plain("Full log: "+logapi.Command(f.Namespace, f.Pod, f.Container)))
}
