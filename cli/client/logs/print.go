package logs

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"shoal/cli/client/stdio"
	"shoal/internal/logapi"
)

const (
	dockerTime = "2006-01-02T15:04:05.000000000Z07:00"
	localTime  = "2006-01-02 15:04:05.000" // --since accepts it
	resetColor = "\x1b[0m"
	// maxRemembered bounds the names that a long follow remembers.
	maxRemembered = 10_000
)

// colors are the ANSI codes of prefixes. Red is left to errors.
var colors = []string{"36", "33", "32", "35", "34", "96", "93", "92", "95", "94"}

// printer formats the records of one query.
type printer struct {
	Options
	std stdio.Streams
	// terminal is set if control characters must be escaped.
	terminal   bool
	width      int               // of the longest prefix so far
	colorOf    map[string]string // by prefix
	uids       map[string]string // by namespace and pod name
	seen       map[string]bool   // the pod UIDs
	down       map[string]bool   // the nodes that were reported as missing
	begins     time.Time         // the latest Trailer.Begins
	beginsOn   string
	printed    bool
	following  bool
	incomplete bool
}

func newPrinter(options Options, std stdio.Streams) *printer {
	return &printer{
		Options: options, std: std, terminal: stdio.IsTerminal(std.Out),
		colorOf: map[string]string{}, uids: map[string]string{}, seen: map[string]bool{}, down: map[string]bool{},
	}
}

func (p *printer) record(r *logapi.Record) error {
	switch {
	case r.Line != nil:
		return p.line(r.Line)
	case r.Exit != nil && !p.JSON:
		p.note("%s exited with code %d%s", p.label(r.Exit.Source), r.Exit.Code, exitReason(r.Exit.Reason))
	case r.Gap != nil:
		p.incomplete = true
		p.note("Lines of %s on node %s may be missing%s: %s.", p.label(r.Gap.Source), r.Gap.Node, between(r.Gap.From, r.Gap.To), r.Gap.Reason)
	case r.Trailer != nil:
		p.trailer(r.Trailer)
	case r.Following != nil && !p.following:
		p.following = true
		p.summarize(r.Following.More)
	case r.End != nil && r.End.Error == "" && !p.following:
		p.summarize(r.End.More)
	}
	return nil
}

func (p *printer) note(format string, args ...any) {
	fmt.Fprintln(p.std.Err, stdio.Plain(fmt.Sprintf(format, args...)))
}

func exitReason(reason string) string {
	if reason == "" || reason == "Error" || reason == "Completed" {
		return ""
	}
	return " (" + reason + ")"
}

func between(from, to time.Time) string {
	var text string
	if !from.IsZero() {
		text += " after " + from.Local().Format(localTime)
	}
	if !from.IsZero() && !to.IsZero() {
		text += " and"
	}
	if !to.IsZero() {
		text += " before " + to.Local().Format(localTime)
	}
	return text
}

func (p *printer) trailer(t *logapi.Trailer) {
	if t.Begins.After(p.begins) {
		p.begins = t.Begins
		p.beginsOn = t.Node
	}
	if t.State == logapi.Complete {
		if p.down[t.Node] {
			p.note("Node %s is back.", t.Node)
		}
		delete(p.down, t.Node)
		return
	}
	p.incomplete = p.incomplete || p.Matters == nil || p.Matters(t.Node)
	if p.down[t.Node] {
		return
	}
	p.down[t.Node] = true
	if t.State == logapi.Unreachable {
		p.note("Node %s is unreachable, so its logs are missing: %s.", t.Node, t.Reason)
		return
	}
	p.note("The logs of node %s are incomplete: %s.", t.Node, t.Reason)
}

// summarize explains what the stored lines do not show.
func (p *printer) summarize(more bool) {
	q := &p.Query
	switch {
	case more && p.NoteMore:
		p.note("These are the last %d lines. For older ones, use --since or --tail all.", *q.Tail)
	case !more && p.begins.After(q.Since) && (!q.Since.IsZero() || !q.Until.IsZero() || q.Grep != ""):
		p.note("The archive of node %s begins at %s.", p.beginsOn, p.begins.Local().Format(time.DateTime))
	}
	if p.NoteMore && !p.printed && !q.Follow && !p.incomplete {
		p.note("No log lines match.")
		if q.Access() && q.Container != logapi.Errors {
			p.note("Requests that the gateway did not fail are logged only with the annotation shoal.io/access-log, or with x-shoal.access_log.")
		}
	}
}

func (p *printer) label(source logapi.Source) string {
	switch {
	case p.Label != nil:
		return p.Label(source)
	case p.Namespace == "":
		return source.Namespace + "/" + source.Pod + "/" + source.Container
	}
	return source.Pod + "/" + source.Container
}

func (p *printer) line(l *logapi.Line) error {
	p.printed = true
	if p.JSON {
		return p.json(*l)
	}
	p.markNewPod(l.Source)
	var out strings.Builder
	if p.Timestamps && p.LocalTime {
		out.WriteString(l.Time.Local().Format(localTime) + " ")
	}
	if p.Prefix {
		out.WriteString(p.prefix(l.Source))
	}
	if p.Timestamps && !p.LocalTime {
		out.WriteString(l.Time.UTC().Format(dockerTime) + " ")
	}
	text := l.Text
	if l.Raw != nil {
		text = string(l.Raw)
	}
	if p.terminal {
		text = p.forTerminal([]byte(strings.TrimSuffix(text, "\r")))
	}
	out.WriteString(strings.ReplaceAll(text, "\n", `\n`)) // only a lying node sends a newline
	if l.Truncated {
		out.WriteString(" [truncated at 1 MiB]")
	}
	_, err := fmt.Fprintln(p.std.Out, out.String())
	return err
}

func (p *printer) json(l logapi.Line) error {
	l.Position = ""
	data, err := json.Marshal(l)
	if err != nil {
		return err
	}
	// JSON leaves DEL and the C1 controls as they are, and terminals act on them.
	var out strings.Builder
	for _, r := range string(data) {
		if r >= 0x7f && r <= 0x9f {
			fmt.Fprintf(&out, `\u%04x`, r)
		} else {
			out.WriteRune(r)
		}
	}
	_, err = fmt.Fprintln(p.std.Out, out.String())
	return err
}

// markNewPod says when a pod's name begins to stand for another pod.
func (p *printer) markNewPod(source logapi.Source) {
	if len(p.seen) > maxRemembered {
		clear(p.seen)
		clear(p.uids)
		clear(p.colorOf)
	}
	name := source.Namespace + "/" + source.Pod
	if !p.seen[source.UID] && p.uids[name] != "" && !p.Query.Access() {
		p.note("Pod %s was re-created on node %s, with UID %s.", source.Pod, source.Node, source.UID)
	}
	p.seen[source.UID] = true
	p.uids[name] = source.UID
}

func (p *printer) prefix(source logapi.Source) string {
	label := stdio.Plain(p.label(source))
	p.width = max(p.width, len(label))
	text := fmt.Sprintf("%-*s |", p.width, label)
	if !p.Color {
		return text + " "
	}
	if p.colorOf[label] == "" {
		p.colorOf[label] = colors[len(p.colorOf)%len(colors)]
	}
	return "\x1b[" + p.colorOf[label] + "m" + text + resetColor + " "
}

// forTerminal keeps a line's color sequences, or removes them without Color, and escapes all other control characters. A color ends with its line,
// so that it cannot change or hide the lines of other containers.
func (p *printer) forTerminal(line []byte) string {
	var out strings.Builder
	var end string
	for len(line) > 0 {
		var text, color []byte
		text, color, line = logapi.CutColor(line)
		out.WriteString(escape(string(text)))
		if p.Color && color != nil {
			out.Write(color)
			end = resetColor
		}
	}
	return out.String() + end
}

// escape shows control characters and bytes that are not UTF-8 as escape sequences of Go.
func escape(text string) string {
	var out strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError && size == 1 {
			fmt.Fprintf(&out, `\x%02x`, text[0])
		} else {
			out.WriteString(text[:size])
		}
		text = text[size:]
	}
	return stdio.Plain(out.String())
}
