package logs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/rest"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/cli/client/up"
	"shoal/internal/logapi"
	"shoal/internal/moment"
	"shoal/internal/warning"
	"shoal/peer/diagnose/answer"
)

// defaultTail applies without a time range.
const defaultTail = 1000

const help = `Print the logs of a container, or search the logs of all nodes.

With a pod or workload that exists, and only kubectl's flags, this is kubectl logs. Otherwise it searches: every node reads the logs of its
existing and deleted pods, and the lines are merged by time. A name is that of a Compose service, a workload or a pod. Beside a Compose file, the
namespace is the project's. Without a time range, the last 1,000 matches are shown.

With --access, it searches the gateway's access logs. A name is then that of a Compose service, an Ingress or a route.

A node that does not answer is named on standard error, and the exit code is 1.`

const examples = `  # Search all pods of a namespace
  peer logs -n shop --since 2d --grep 'timeout|panic'

  # Follow a service across releases
  peer logs -f web

  # Show the requests that the gateway failed, with their causes
  peer logs -n shop --access -c errors

  # Read ten minutes of last night
  peer logs deploy/web --since 'yesterday 03:00' --until 'yesterday 03:10'

`

// command is kubectl's logs with the search added.
type command struct {
	cluster *genericclioptions.ConfigFlags
	flags   *pflag.FlagSet
	since   *extendedValue
	tail    *extendedValue

	access, all, allNamespaces, ignoreCase, literal bool
	grep, until, output                             string
	stage                                           load.Stage
	preview                                         up.PreviewFlag
}

// searchFlags select the search. kubectlFlags have no meaning in it.
var (
	searchFlags  = []string{"access", "all", "all-namespaces", "grep", "ignore-case", "fixed-strings", "until", "output", "stage", "preview"}
	kubectlFlags = []string{"previous", "limit-bytes"}
)

// extendedValue is a flag of kubectl that also accepts the values of the search.
type extendedValue struct {
	pflag.Value
	text     string
	extended bool
}

// Set implements pflag.Value. The search checks what kubectl refuses.
func (v *extendedValue) Set(text string) error {
	v.text = text
	v.extended = v.Value.Set(text) != nil
	return nil
}

// Extend adds the search to the logs command of kubectl. An invocation that kubectl serves keeps its output and its namespace.
func Extend(kubectl *cobra.Command, cluster *genericclioptions.ConfigFlags) {
	verb, _, err := kubectl.Find([]string{"logs"})
	if err != nil {
		return
	}
	c := &command{cluster: cluster, flags: verb.Flags()}
	extend := func(name, usage string) *extendedValue {
		flag := c.flags.Lookup(name)
		value := &extendedValue{Value: flag.Value}
		flag.Value = value
		flag.Usage += " " + usage
		return value
	}
	c.since = extend("since", "A search also accepts a point in time: "+moment.Forms+".")
	c.tail = extend("tail", "In a search, the number of matches, or all.")
	c.flags.BoolVar(&c.access, "access", false, "Search the gateway's access logs. With -c errors, only the requests that the gateway failed.")
	c.flags.BoolVar(&c.all, "all", false, "Search, even if the name is a pod or workload that exists.")
	c.flags.BoolVarP(&c.allNamespaces, "all-namespaces", "A", false, "Search all namespaces.")
	c.flags.StringVar(&c.grep, "grep", "", "Search for lines that match a regular expression, in RE2 syntax.")
	c.flags.BoolVarP(&c.ignoreCase, "ignore-case", "i", false, "Ignore the case of letters in --grep.")
	c.flags.BoolVarP(&c.literal, "fixed-strings", "F", false, "Take --grep as plain text.")
	c.flags.Var(&c.stage, "stage", "Search a stage of this directory's Compose project.")
	c.flags.Var(&c.preview, "preview", "Search a preview of this directory's Compose project.")
	c.flags.StringVar(&c.until, "until", "", "Search up to a point in time.")
	c.flags.StringVarP(&c.output, "output", "o", "text", "The format of a search: text, or json with one object per line.")
	verb.Long = help
	verb.Example = examples + verb.Example
	verb.RunE = func(verb *cobra.Command, args []string) error { // cobra prefers it to kubectl's Run
		std := stdio.Streams{Out: verb.OutOrStdout(), Err: verb.ErrOrStderr()}
		if c.changed(searchFlags) != "" || c.since.extended || c.tail.extended || len(args) == 0 && c.text("selector") == "" {
			return c.search(verb.Context(), args, std)
		}
		if c.changed(kubectlFlags) == "" && len(args) > 0 && !c.kubectlServes(verb.Context(), args) {
			return c.search(verb.Context(), args, std)
		}
		verb.Run(verb, args)
		return nil
	}
}

// changed returns the first of the flags that was given.
func (c *command) changed(names []string) string {
	if i := slices.IndexFunc(names, c.flags.Changed); i >= 0 {
		return names[i]
	}
	return ""
}

func (c *command) text(flag string) string { return c.flags.Lookup(flag).Value.String() }

// unlessOff reports true, unless a flag was set to false.
func (c *command) unlessOff(flag string) bool {
	return !c.flags.Changed(flag) || c.text(flag) == "true"
}

func (c *command) search(ctx context.Context, args []string, std stdio.Streams) error {
	query, err := c.query(args, time.Now())
	if err != nil {
		return err
	}
	if len(args) > 0 && load.HasFile(".") {
		nameContainers(ctx, ".", args, query.Targets)
	}
	options := Options{
		Query: query, JSON: c.output == "json", Timestamps: c.unlessOff("timestamps"), LocalTime: true, Prefix: c.unlessOff("prefix"),
		Color: stdio.ShowsColor(std.Out), NoteMore: !c.flags.Changed("tail"),
	}
	config, err := c.cluster.ToRESTConfig()
	if err != nil {
		return err
	}
	config = rest.CopyConfig(config)
	config.Wrap(connect.CheckLevel(config))
	cluster := &connect.Cluster{Config: config, Host: strings.TrimSuffix(config.Host, "/")}
	if cluster.HTTP, err = rest.HTTPClientFor(config); err != nil {
		return err
	}
	if !c.allNamespaces {
		warn := func(text string) { warning.Relayed.Printf(std.Err, "%s", text) }
		if options.Namespace, err = c.namespace(ctx, warn); err != nil {
			return err
		}
	}
	return Print(ctx, cluster, options, std)
}

// nameContainers makes each target that is the name of a container in Docker also stand for its Compose service. args are the targets as typed.
func nameContainers(ctx context.Context, dir string, args []string, targets []logapi.Target) {
	project, _, err := load.Project(ctx, load.Options{Dir: dir, ModelOnly: true, Environ: os.Environ()})
	if err != nil { // the search needs no Compose file
		return
	}
	for i, arg := range args {
		if service := compose.ServiceOfContainer(project.Project, arg); service != "" {
			targets[i].Service = compose.ServiceName(service)
		}
	}
}

// namespace is that of a search. warn may be nil.
func (c *command) namespace(ctx context.Context, warn func(string)) (string, error) {
	loader := c.cluster.ToRawKubeConfigLoader()
	ofKubeconfig, _, noNamespace := loader.Namespace()
	raw, noKubeconfig := loader.RawConfig()
	config, noConfig := c.cluster.ToRESTConfig()
	if err := cmp.Or(noNamespace, noKubeconfig, noConfig); err != nil {
		return "", err
	}
	if warn != nil && c.flags.Changed("namespace") && *c.cluster.Namespace == "" {
		warn(warning.Surprise.Textf("--namespace is empty, perhaps from an unset variable, so its default applies"))
	}
	cluster := &connect.Cluster{Config: config, Context: cmp.Or(*c.cluster.Context, raw.CurrentContext), Namespace: ofKubeconfig}
	location, err := (&up.Project{Namespace: *c.cluster.Namespace, Stage: cmp.Or(c.preview.Stage, c.stage)}).Locate(ctx, cluster, warn)
	return location.Namespace, err
}

// query is valid if the error is nil.
func (c *command) query(args []string, now time.Time) (q logapi.Query, err error) {
	switch flag := c.changed(kubectlFlags); {
	case flag != "":
		return q, fmt.Errorf("--%s applies to one existing pod, and not to a search, which shows all runs of a container", flag)
	case c.output != "text" && c.output != "json":
		return q, fmt.Errorf("--output %q: use text or json", c.output)
	case c.flags.Changed("since") && c.flags.Changed("since-time"):
		return q, errors.New("use only one of --since and --since-time")
	case c.stage != "" && c.preview.Stage != "":
		return q, up.ErrStageAndPreview
	case cmp.Or(c.stage, c.preview.Stage) != "" && c.allNamespaces:
		return q, errors.New("--all-namespaces takes no --stage or --preview")
	case c.grep == "" && (c.ignoreCase || c.literal):
		return q, errors.New("--ignore-case and --fixed-strings need --grep")
	}
	q = logapi.Query{
		Selector: c.text("selector"), Container: c.text("container"), Grep: c.grep, Literal: c.literal, IgnoreCase: c.ignoreCase,
		Follow: c.text("follow") == "true", Exits: true,
	}
	for _, t := range []struct {
		flag, text string
		value      *time.Time
	}{{"since", c.since.text, &q.Since}, {"since-time", c.text("since-time"), &q.Since}, {"until", c.until, &q.Until}} {
		if c.flags.Changed(t.flag) {
			if *t.value, err = moment.Parse(t.text, now); err != nil {
				return q, fmt.Errorf("--%s %w", t.flag, err)
			}
		}
	}
	switch tail, err := strconv.Atoi(c.tail.text); {
	case !c.flags.Changed("tail") && q.Since.IsZero() && q.Until.IsZero():
		q.Tail = new(defaultTail)
	case !c.flags.Changed("tail") || c.tail.text == "all" || tail == -1:
	case err != nil:
		return q, fmt.Errorf("--tail %q: use a number of lines, or all", c.tail.text)
	default:
		q.Tail = &tail
	}
	for _, arg := range args {
		target, err := parseTarget(arg)
		if err != nil {
			return q, err
		}
		if c.access && target.Kind == "" {
			target.Kind = logapi.AnyRoute
		}
		if c.access && !target.IsRoute() {
			return q, fmt.Errorf("%s has no access log: name a Compose service, an Ingress or a route, as in web or ingress/web", arg)
		}
		q.Targets = append(q.Targets, target)
	}
	if c.access && len(args) == 0 {
		q.Targets = []logapi.Target{{Kind: logapi.AnyRoute}}
	}
	return q, q.Validate()
}

// composeName matches the names of Compose services, of which Kubernetes refuses those with capitals or underscores.
var composeName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_-]*(\.[a-zA-Z0-9_-]+)*$`)

func parseTarget(arg string) (logapi.Target, error) {
	word, name, hasKind := strings.Cut(arg, "/")
	if !hasKind {
		return bareTarget(arg), nil
	}
	kind := answer.KindNamed(word)
	if !slices.Contains(logapi.Kinds, kind) && !slices.Contains(logapi.RouteKinds, kind) {
		return logapi.Target{}, fmt.Errorf("cannot search the logs of %q: name a pod or a workload, as in web or deploy/web, or use --selector", arg)
	}
	return logapi.Target{Kind: kind, Name: name}, nil
}

// bareTarget reads a name without a kind. One such as 3proxy may be that of a pod or workload, or that of a service whose objects have another.
func bareTarget(name string) logapi.Target {
	switch service := compose.ServiceName(name); {
	case service == name || !composeName.MatchString(name):
		return logapi.Target{Name: name}
	case strings.Contains(name, "_") || name != strings.ToLower(name):
		return logapi.Target{Name: service}
	default:
		return logapi.Target{Name: name, Service: service}
	}
}
