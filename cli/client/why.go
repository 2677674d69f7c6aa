package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/logs"
	"shoal/cli/client/stdio"
	"shoal/cli/client/up"
	"shoal/internal/logapi"
	"shoal/internal/moment"
	"shoal/internal/warning"
	"shoal/peer/diagnose/answer"
)

type whyCommand struct {
	Object    string         `arg:"" help:"A name, NAMESPACE/NAME, KIND/NAME (deployment/web, svc/web, ingress/web, pvc/data, node/peer-1) or a URL."`
	Name      string         `arg:"" optional:"" help:"The name, if the first argument is a kind."`
	Namespace string         `short:"n" help:"The object's namespace. Default: that of this directory's Compose project, then the kubeconfig's."`
	Stage     load.Stage     `placeholder:"NAME" help:"A stage of this directory's Compose project."`
	Preview   up.PreviewFlag `placeholder:"NAME" help:"A preview of this directory's Compose project."`
	At        string         `help:"As of a point in time: ${moments}." placeholder:"TIME"`
	Output    string         `short:"o" help:"text or json." enum:"text,json" default:"text"`
	Placement bool           `help:"Rank the nodes for a pod instead. Alias of 'peer explain-placement'."`
	connect.Flags
}

// explanation is the server's answer together with the log that the client has read.
type explanation struct {
	answer.Explanation
	// Logs are the last lines of the log that Crash names. LogsError says why they could not be read.
	Logs      []string `json:"logs,omitempty"`
	LogsError string   `json:"logsError,omitempty"`
	// LastFailure is set if there are no Logs. NodesNotAsked may know of a later one.
	LastFailure   *logs.Failure `json:"lastFailure,omitempty"`
	NodesNotAsked []string      `json:"nodesNotAsked,omitempty"`
}

// target reads the arguments. For a URL, the kind is answer.KindURL.
func (c *whyCommand) target(namespace string) (answer.Ref, error) {
	ref, text := answer.Ref{Namespace: cmp.Or(c.Namespace, namespace)}, c.Object
	if c.Name != "" {
		if answer.KindNamed(text) == "" {
			return ref, fmt.Errorf("%q is not a kind that peer why knows: try pod, deployment, service, ingress, httproute, pvc or node", text)
		}
		text += "/" + c.Name
	}
	before, after, both := strings.Cut(text, "/")
	switch kind := answer.KindNamed(before); {
	case strings.Contains(before, ":") || both && strings.Contains(before, ".") && kind == "":
		address, err := answer.ParseURL(text)
		if err != nil {
			return ref, err
		}
		ref.Kind, ref.Name = answer.KindURL, address.String()
		return ref, nil
	case !both:
		ref.Name = text
	case kind != "" || before == "release":
		ref.Kind, ref.Name = before, after
	case c.Namespace != "" && before != c.Namespace: // the kind of a custom controller, such as rollout/web
		ref.Kind, ref.Name = before, after
	default:
		ref.Namespace, ref.Name = before, after
	}
	if ref.Namespace == "" || ref.Name == "" || strings.Contains(ref.Name, "/") {
		return ref, fmt.Errorf("%q names no object: write NAME, NAMESPACE/NAME, KIND/NAME or a URL", text)
	}
	return ref, nil
}

// placementLine is the same question as a command line of `peer explain-placement`, which refuses the flags that it lacks.
func (c *whyCommand) placementLine(source *connect.Source) []string {
	line := []string{"explain-placement", strings.TrimSuffix(c.Object+"/"+c.Name, "/"), "--output", c.Output}
	for _, flag := range [][]string{
		{"--namespace", c.Namespace}, {"--at", c.At}, {"--kubeconfig", c.Kubeconfig}, {"--context", c.Context},
	} {
		if flag[1] != "" {
			line = append(line, flag...)
		}
	}
	return append(line, dataDirFlag(source)...)
}

// dataDirFlag passes a data directory that the user has chosen on to another command.
func dataDirFlag(source *connect.Source) []string {
	if source.Choice == connect.ByDefault {
		return nil
	}
	return []string{"--data-dir=" + source.DataDir}
}

// otherMeaning is what to try if ref does not exist. A namespace may be named like a kind (ingress/controller-0), and a name may be a hostname.
func (c *whyCommand) otherMeaning(ref answer.Ref) (_ answer.Ref, ambiguous bool) {
	if strings.Contains(ref.Kind, ".") || ref.Kind == "" && strings.Contains(ref.Name, ".") {
		return answer.Ref{Kind: answer.KindURL, Namespace: ref.Namespace, Name: c.Object}, true
	}
	return answer.Ref{Namespace: ref.Kind, Name: ref.Name}, ref.Kind != "" && ref.Kind != answer.KindURL && c.Name == ""
}

// Run prints the chain from an object to its first broken link, and how to fix that.
func (c *whyCommand) Run(ctx context.Context, program *Program, source *connect.Source, std stdio.Streams) error {
	if c.Placement && c.Stage != "" {
		return errors.New("--placement takes no --stage or --preview: name the namespace with -n")
	}
	if c.Placement {
		return program.Run(ctx, c.placementLine(source), std)
	}
	query := url.Values{"replay": {"true"}}
	if c.At != "" {
		at, err := Moment("--at", c.At)
		if err != nil {
			return err
		}
		query.Set(moment.Parameter, at)
	}
	a, err := c.Connect(source)
	if err != nil {
		return err
	}
	namespaces, err := c.namespaces(ctx, a, std)
	if err != nil {
		return err
	}
	ref, err := c.target(namespaces[0])
	if err != nil {
		return err
	}
	e, err := c.explainIn(ctx, a, ref, query)
	if err != nil && len(namespaces) > 1 {
		other, _ := c.target(namespaces[1]) // the arguments are the same
		if second, failed := c.explainIn(ctx, a, other, query); failed == nil {
			e, err = second, nil
		}
	}
	until, _ := time.Parse(time.RFC3339Nano, query.Get(moment.Parameter)) // zero without --at
	if err != nil {
		if c.Output == "text" { // a deleted pod or Job has left its log
			var gone explanation
			ref.Kind = cmp.Or(answer.KindNamed(ref.Kind), ref.Kind)
			gone.readLastFailure(ctx, a, ref, until)
			if gone.LastFailure != nil {
				gone.LastFailure.Print(std.Out)
			}
		}
		return err
	}
	if e.Crash != nil && c.At == "" {
		if e.Logs, err = lastLines(ctx, a, e.Workload.Namespace, e.Pod, *e.Crash); err != nil {
			e.LogsError = err.Error()
		}
	}
	if about := e.Workload; len(e.Logs) == 0 {
		if e.About.Kind == "Pod" {
			about = e.About
		}
		e.readLastFailure(ctx, a, about, until)
	}
	if c.Output == "json" {
		return stdio.PrintJSON(std.Out, e)
	}
	return printExplanation(std.Out, &e)
}

// namespaces returns where to look: in the project's namespace, and then in the kubeconfig's. The command changes nothing, and works without a
// project, so only a stage must be found.
func (c *whyCommand) namespaces(ctx context.Context, a *connect.Cluster, std stdio.Streams) ([]string, error) {
	location, err := (&up.Project{Namespace: c.Namespace, Stage: c.Stage}).Locate(ctx, a, nil)
	switch {
	case c.Stage != "" || c.Namespace != "" || err == nil && location.Namespace == a.Namespace:
		return []string{location.Namespace}, err
	case errors.Is(err, up.ErrAmbiguous):
		warning.Surprise.Printf(std.Err, "looking in namespace %s of context %s, which has a copy of the project, and not in namespace %s",
			a.Namespace, a.Context, location.Namespace)
	case err == nil:
		return []string{location.Namespace, a.Namespace}, nil
	}
	return []string{a.Namespace}, nil
}

// explainIn tries both meanings of an ambiguous argument.
func (c *whyCommand) explainIn(ctx context.Context, a *connect.Cluster, ref answer.Ref, query url.Values) (explanation, error) {
	e, err := explain(ctx, a, ref, query)
	if other, ambiguous := c.otherMeaning(ref); err != nil && ambiguous {
		if second, failed := explain(ctx, a, other, query); failed == nil && second.Reason != answer.ReasonNoRoute {
			return second, nil
		}
	}
	return e, err
}

func explain(ctx context.Context, a *connect.Cluster, ref answer.Ref, query url.Values) (e explanation, err error) {
	query.Set("kind", ref.Kind)
	if ref.Kind == answer.KindURL {
		query.Set("url", ref.Name)
		ref.Name = "url"
	}
	err = Ask(ctx, a, http.MethodGet, "namespaces/"+url.PathEscape(ref.Namespace)+"/explanations/"+url.PathEscape(ref.Name), query, &e)
	return e, err
}

// Bounds of the log that `peer why` prints.
const (
	logLines   = 15
	logBytes   = 64 << 10
	logTimeout = 5 * time.Second
)

// readLastFailure asks the nodes' log archives. It is an addition, so a user without the permission gets the rest.
func (e *explanation) readLastFailure(ctx context.Context, a *connect.Cluster, about answer.Ref, until time.Time) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	e.LastFailure, e.NodesNotAsked, _ = logs.LastFailure(ctx, a, about.Namespace, logapi.Target{Kind: about.Kind, Name: about.Name}, until, logLines)
}

// lastLines reads the end of a container's log. A restart may have moved the log since the diagnosis, so the other run is tried too.
func lastLines(ctx context.Context, a *connect.Cluster, namespace, pod string, crash answer.Crash) (lines []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	for i, previous := range []bool{crash.Previous, !crash.Previous} {
		query := url.Values{"container": {crash.Container}, "previous": {strconv.FormatBool(previous)}, "tailLines": {strconv.Itoa(logLines)}}
		text, failed := read(ctx, a, "/api/v1/namespaces/"+url.PathEscape(namespace)+"/pods/"+url.PathEscape(pod)+"/log?"+query.Encode())
		if text = strings.TrimRight(strings.ReplaceAll(text, "\r\n", "\n"), "\n"); failed == nil && text != "" {
			return strings.Split(text, "\n"), nil
		}
		if i == 0 {
			err = failed
		}
	}
	return nil, err
}

func read(ctx context.Context, a *connect.Cluster, path string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, a.Host+path, nil)
	if err != nil {
		return "", err
	}
	response, err := a.HTTP.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the API responded with %s", response.Status)
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, logBytes))
	return string(text), err
}

func printExplanation(out io.Writer, e *explanation) error {
	printStale(out, e.Stale)
	for _, text := range []string{e.Headline + ".", e.Detail, e.Step} {
		stdio.Paragraph(out, "", text)
	}
	if e.Key != "" {
		stdio.Paragraph(out, "", "Key to change: "+e.Key)
	} else if e.Fix.Name != "" {
		stdio.Paragraph(out, "", "Object to fix: "+e.Fix.Kind+" "+e.Fix.String())
	}
	for _, note := range e.Notes {
		stdio.Paragraph(out, "", "Note: "+note)
	}
	if len(e.Notes) > 0 {
		stdio.Paragraph(out, "", "See `peer help troubleshooting slow-pages`.")
	}
	if len(e.Chain) > 1 {
		fmt.Fprintln(out, "\nChain:")
		for i, link := range e.Chain {
			stdio.Paragraph(out, "  ", fmt.Sprintf("%d. %s", i+1, link.Text))
		}
	}
	switch {
	case len(e.Logs) > 0:
		fmt.Fprintf(out, "\nLast log lines of container %s in pod %s:\n", stdio.Plain(e.Crash.Container), stdio.Plain(e.Pod))
		for _, line := range e.Logs {
			fmt.Fprintln(out, "  | "+stdio.Plain(line))
		}
	case e.LastFailure != nil:
		fmt.Fprintln(out)
		e.LastFailure.Print(out)
	case e.LogsError != "":
		fmt.Fprintln(out, "\nThe log cannot be read: "+stdio.Plain(e.LogsError))
	}
	if len(e.NodesNotAsked) > 0 && (e.LastFailure != nil || e.Severity == answer.Fails) {
		stdio.Paragraph(out, "", "The logs of these nodes could not be read: "+strings.Join(e.NodesNotAsked, ", ")+".")
	}
	// Why a pod is on its node matters only when nothing is wrong with the pod.
	scheduling := e.Node == "" || e.Severity == answer.Well || e.Severity == answer.Done
	if e.Choice != "" && e.About.Kind == "Pod" {
		fmt.Fprintln(out)
		stdio.Paragraph(out, "", e.Choice)
	}
	for _, table := range explanationTables(out, &e.Explanation, scheduling) {
		fmt.Fprintln(out)
		if err := table.Print(out); err != nil {
			return err
		}
	}
	if len(e.Helps) > 0 {
		fmt.Fprintln(out, "\nPossible fixes, each checked with the scheduler:")
	}
	for i, help := range e.Helps {
		stdio.Paragraph(out, "  ", fmt.Sprintf("%d. %s", i+1, help.Title))
		stdio.Paragraph(out, "     ", help.Text)
		if help.Command != "" {
			fmt.Fprintln(out, "     "+stdio.Plain(help.Command))
		}
	}
	return nil
}

func explanationTables(out io.Writer, e *answer.Explanation, scheduling bool) (tables []*stdio.Table) {
	if len(e.Way) > 0 && e.About.Kind == "Pod" {
		stages := stdio.NewTable(out, "STAGE", "STATE", "SINCE", "DETAIL")
		for _, step := range e.Way {
			since := ""
			if !step.At.IsZero() {
				since = step.At.Local().Format(time.DateTime)
			}
			stages.Row(step.Name, strings.Replace(step.State, "here", "stops here", 1), since, stdio.Plain(step.Text))
		}
		tables = append(tables, stages)
	}
	if len(e.Hosts) > 0 && scheduling {
		nodes := stdio.NewTable(out, "NODE", "VERDICT")
		for _, node := range e.Hosts {
			nodes.Row(stdio.Plain(node.Name), stdio.Plain(cmp.Or(node.Why, fmt.Sprintf("fits, score %d", node.Points))))
		}
		tables = append(tables, nodes)
	}
	if e.About.Kind != "Pod" && len(e.Pods) > 0 {
		pods := stdio.NewTable(out, "POD", "NODE", "RESTARTS", "STATUS")
		for _, pod := range e.Pods {
			pods.Row(stdio.Plain(pod.Name), stdio.Dash(stdio.Plain(pod.Node)), fmt.Sprint(pod.Restarts), stdio.Plain(pod.Status))
		}
		tables = append(tables, pods)
	}
	if len(e.Warnings) > 0 {
		events := stdio.NewTable(out, "RECENT WARNING", "LAST SEEN", "OBJECT", "MESSAGE")
		for _, w := range e.Warnings {
			events.Row(stdio.Plain(w.Reason), w.At.Local().Format(time.TimeOnly), stdio.Plain(strings.ToLower(w.About.Kind)+"/"+w.About.Name),
				stdio.Plain(w.Message))
		}
		tables = append(tables, events)
	}
	return tables
}
