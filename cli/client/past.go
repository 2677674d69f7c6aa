package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"github.com/spf13/cobra"
	"k8s.io/client-go/transport"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/moment"
	"shoal/peer/diagnose/answer"
)

// pastVerbs are the kubectl verbs that can read the history.
var pastVerbs = []string{"get", "describe", "events"}

// inThePast adds --at to these verbs, and passes its value with their requests.
type inThePast struct {
	text string // as it was typed
	at   string
}

func (p *inThePast) addFlag(kubectl *cobra.Command) {
	for _, verb := range kubectl.Commands() {
		if slices.Contains(pastVerbs, verb.Name()) {
			verb.Flags().StringVar(&p.text, "at", "", "Show the state at a point in time: "+moment.Forms+".")
		}
		if verb.Name() == "diff" {
			verb.Long += "\n\nWith --since TIME it compares the cluster at two points in time instead: peer diff --since --help"
		}
	}
}

// AddHistoryFlags adds --at to a kubectl command tree that is only parsed, not run.
func AddHistoryFlags(kubectl *cobra.Command) { new(inThePast).addFlag(kubectl) }

// read is called once the flags are.
func (p *inThePast) read(verb *cobra.Command) (err error) {
	if flag := verb.Flags().Lookup("at"); flag != nil && flag.Changed {
		p.at, err = Moment("--at", p.text)
	}
	return err
}

// explain extends kubectl's error for an unknown kind. Discovery has no history, so --at cannot resolve the kind of a deleted CRD.
func (p *inThePast) explain(message string) string {
	unknown := strings.Contains(message, "doesn't have a resource type") || strings.Contains(message, "could not find the requested resource")
	if p.at == "" || !unknown {
		return message
	}
	return fmt.Sprintf(`%s
--at resolves only the kinds that exist now. If the CustomResourceDefinition was deleted, its objects are still in the history.
Re-create the definition, then repeat this command:
  peer get crd --at %[2]s
  peer get crd NAME --at %[2]s -o yaml | peer create -f -`, strings.TrimSuffix(message, "\n"), p.at)
}

// errNoHistory is for a server that has ignored --at, and responded with the present.
var errNoHistory = errors.New("the server keeps no history, so it is no peer: check the kubeconfig's context")

// wrapper adds the point in time to requests. Only those go through checkLevel, because all others are plain requests of Kubernetes.
func (p *inThePast) wrapper(checkLevel transport.WrapperFunc) transport.WrapperFunc {
	return func(next http.RoundTripper) http.RoundTripper {
		checked := checkLevel(next)
		return connect.RoundTripper(func(r *http.Request) (*http.Response, error) {
			if p.at == "" || !ofObjects(r.URL.Path) {
				return next.RoundTrip(r)
			}
			r = r.Clone(r.Context())
			query := r.URL.Query()
			query.Set(moment.Parameter, p.at)
			r.URL.RawQuery = query.Encode()
			response, err := checked.RoundTrip(r)
			if err == nil && response.StatusCode == http.StatusOK && response.Header.Get(moment.Header) == "" &&
				!strings.Contains(r.URL.Path, answer.Path) {
				_ = response.Body.Close()
				return nil, errNoHistory
			}
			return response, err
		})
	}
}

// ofObjects tells a path of objects from one of discovery.
func ofObjects(path string) bool {
	parts := strings.Split(strings.Trim(path, "/"), "/")
	i := slices.IndexFunc(parts, func(part string) bool { return part == "api" || part == "apis" })
	return i >= 0 && parts[0] != "openapi" && len(parts)-i > map[string]int{"api": 2, "apis": 3}[parts[i]]
}

// diffInTime is the name of sinceCommand, which people type as kubectl's diff with --since.
const diffInTime = "diff-in-time"

// whichDiff tells kubectl's diff from our own.
func whichDiff(args []string) []string {
	i := slices.Index(args, "diff")
	if i < 0 || i > 0 && !strings.HasPrefix(args[0], "-") ||
		!slices.ContainsFunc(args, func(arg string) bool { return arg == "--since" || strings.HasPrefix(arg, "--since=") }) {
		return args
	}
	if slices.Contains(args, "--help") {
		return []string{diffInTime, "--help"}
	}
	return slices.Concat([]string{diffInTime}, args[:i], args[i+1:])
}

// nameDiff renames the hidden command to what the user typed, so that its help and errors say `peer diff --since`.
func nameDiff(program *kong.Node, args []string) []string {
	if args[0] != diffInTime {
		return args
	}
	const typed = "diff --since"
	for _, command := range program.Children {
		if command.Name == diffInTime {
			command.Name = typed
		}
	}
	return slices.Concat([]string{typed}, args[1:])
}

type sinceCommand struct {
	Since     string `help:"The start: ${moments}." placeholder:"TIME"`
	Until     string `help:"The end. Default: now." placeholder:"TIME"`
	Namespace string `short:"n" help:"Only this namespace. Default: all namespaces that you may list."`
	All       bool   `short:"A" name:"all-namespaces" hidden:""`
	Output    string `short:"o" help:"text or json." enum:"text,json" default:"text"`
	connect.Flags
}

// Run prints how the manifests differ between two points in time.
func (c *sinceCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	query := url.Values{}
	for name, text := range map[string]string{"since": c.Since, "until": c.Until} {
		if text == "" && name == "until" {
			continue
		}
		at, err := Moment("--"+name, text)
		if err != nil {
			return err
		}
		query.Set(name, at)
	}
	a, err := c.Connect(source)
	if err != nil {
		return err
	}
	resource := "differences"
	if c.Namespace != "" && !c.All {
		resource = "namespaces/" + url.PathEscape(c.Namespace) + "/" + resource
	}
	var d answer.Differences
	if err := Ask(ctx, a, http.MethodGet, resource, query, &d); err != nil {
		return err
	}
	if c.Output == "json" {
		return stdio.PrintJSON(std.Out, d)
	}
	printDifferences(std.Out, &d)
	return nil
}

func printDifferences(out io.Writer, d *answer.Differences) {
	if d.Note != "" {
		fmt.Fprintf(out, "%s\n\n", stdio.Plain(d.Note))
	}
	for _, item := range d.Items {
		heading := fmt.Sprintf("%s %s: %s", item.About.Kind, item.About, item.Is)
		if len(item.By) > 0 {
			heading += ", by " + strings.Join(item.By, ", ")
		}
		fmt.Fprintln(out, stdio.Plain(heading))
		for line := range strings.Lines(item.Text) {
			fmt.Fprintln(out, stdio.Plain(strings.TrimSuffix(line, "\n")))
		}
		fmt.Fprintln(out)
	}
	if len(d.Items) == 0 {
		fmt.Fprintln(out, "No manifest changed.")
	}
	var others []string
	for _, kind := range slices.Sorted(maps.Keys(d.Others)) {
		others = append(others, fmt.Sprintf("%s %d", kind, d.Others[kind]))
	}
	if len(others) > 0 {
		stdio.Paragraph(out, "", "Changed by controllers: "+strings.Join(others, ", ")+".")
	}
}
