package client

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	"k8s.io/component-base/cli"
	kubectl "k8s.io/kubectl/pkg/cmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"shoal/cli/client/connect"
	"shoal/cli/client/logs"
	"shoal/cli/client/stdio"
)

const kubectlGroup = "Kubernetes (as kubectl; see `peer VERB --help`)"

// KubectlVerb is a command of kubectl.
type KubectlVerb struct {
	Name   string
	Help   string
	Hidden bool
}

// setOnObjects is kubectl's set beside our own, which has its Name: what follows the word tells which one is meant.
const setOnObjects = "set-on-objects"

// anyKubectl is the prefix that k3s and MicroK8s users type. All words after it are kubectl's, also version, set and diff.
const anyKubectl = "kubectl"

// settable are the subcommands of kubectl's set.
var settable = []string{"env", "image", "resources", "selector", "serviceaccount", "sa", "subject"}

// KubectlVerbs are the commands of kubectl that this program answers to. What
// is missing has a meaning of its own here (version) or none (plugin).
var KubectlVerbs = []KubectlVerb{
	{Name: "get", Help: "Display one or many resources."},
	{Name: "describe", Help: "Show details of a resource."},
	{Name: "apply", Help: "Apply a configuration by file name or standard input."},
	{Name: "create", Help: "Create a resource from a file or from standard input."},
	{Name: "delete", Help: "Delete resources."},
	{Name: "edit", Help: "Edit a resource on the server."},
	{Name: "logs", Help: "Print the logs of a container, or search those of all pods, also of deleted ones."},
	{Name: "exec", Help: "Execute a command in a container."},
	{Name: "attach", Help: "Attach to a running container."},
	{Name: "port-forward", Help: "Forward local ports to a pod, or to a Compose service."},
	{Name: "cp", Help: "Copy files to and from containers."},
	{Name: "top", Help: "Display CPU and memory use."},
	{Name: "rollout", Help: "Manage the rollout of a resource."},
	{Name: "scale", Help: "Set a new size for a workload."},
	{Name: "autoscale", Help: "Autoscale a workload."},
	{Name: "label", Help: "Update the labels of a resource."},
	{Name: "annotate", Help: "Update the annotations of a resource."},
	{Name: "patch", Help: "Update fields of a resource."},
	{Name: "replace", Help: "Replace a resource."},
	{Name: "wait", Help: "Wait for a condition."},
	{Name: "explain", Help: "Get documentation for a resource."},
	{Name: "expose", Help: "Expose a workload as a Service."},
	{Name: "run", Help: "Run an image in a pod."},
	{Name: setOnObjects, Hidden: true},
	{Name: "auth", Help: "Inspect authorization."},
	{Name: "certificate", Help: "Approve or deny certificate requests."},
	{Name: "cluster-info", Help: "Display cluster information."},
	{Name: "cordon", Help: "Mark a node as unschedulable."},
	{Name: "uncordon", Help: "Mark a node as schedulable."},
	{Name: "drain", Help: "Drain a node for maintenance."},
	{Name: "taint", Help: "Update the taints of nodes."},
	{Name: "debug", Help: "Create debugging sessions for workloads and nodes."},
	{Name: "diff", Help: "Diff the live version against a would-be applied one; with --since, against an earlier point in time."},
	{Name: "kustomize", Help: "Build a kustomization."},
	{Name: "events", Help: "List events."},
	{Name: "proxy", Help: "Run a proxy to the API."},
	{Name: "api-resources", Help: "Print the supported API resources."},
	{Name: "api-versions", Help: "Print the supported API versions."},
	{Name: "config", Help: "Modify kubeconfig files."},
	{Name: "completion", Help: "Print shell completion code for all commands."},
	{Name: anyKubectl, Help: "Run any kubectl command, as in 'peer kubectl get pods'."},
	{Name: "options", Hidden: true},
	{Name: "kuberc", Hidden: true},
	{Name: "__complete", Hidden: true},
	{Name: "__completeNoDesc", Hidden: true},
}

// failAsKubectl ends the process as kubectl does. The API's stream translator puts what a node says of a command that cannot be run into an
// error of the same kind once more.
func failAsKubectl(message string, code int) {
	const internal = "Internal error occurred: "
	message = strings.ReplaceAll(message, internal+internal, internal)
	if message != "" {
		fmt.Fprintln(os.Stderr, strings.TrimSuffix(message, "\n"))
	}
	os.Exit(code)
}

// IsKubectl reports whether a command is passed to kubectl.
func IsKubectl(name string) bool {
	return slices.ContainsFunc(KubectlVerbs, func(v KubectlVerb) bool { return v.Name == name })
}

// nobody is where kubectl looks for a cluster if it was told of none.
const nobody = "localhost:8080"

// kubectlCommand hands its arguments to kubectl as they are.
type kubectlCommand struct {
	Args []string `arg:"" optional:""`

	verb string
}

// Run carries out one kubectl command with our kubeconfig as the default and
// fail-over between the peers listed in it. Errors are printed, and the process
// exits, as kubectl does: scripts rely on its texts and codes.
func (k *kubectlCommand) Run(program *Program, root Root, source *connect.Source, std stdio.Streams) error {
	missing := source.Missing()
	restore, err := source.Export()
	if err != nil {
		return err
	}
	defer restore()
	io := genericiooptions.IOStreams{In: std.In, Out: std.Out, ErrOut: std.Err}
	// The limits are those of kubectl's own main.
	flags := genericclioptions.NewConfigFlags(true).WithDeprecatedPasswordFlag().
		WithDiscoveryBurst(300).WithDiscoveryQPS(50).WithWarningPrinter(io)
	reach, past := connect.FailOver(flags.ToRawKubeConfigLoader), &inThePast{}
	flags.WithWrapConfigFn(func(config *rest.Config) *rest.Config {
		raw, err := flags.ToRawKubeConfigLoader().RawConfig()
		if err == nil && len(raw.Clusters) == 0 && strings.HasSuffix(config.Host, nobody) && *flags.APIServer == "" {
			config.Wrap(func(http.RoundTripper) http.RoundTripper { return nowhere{missing, isCompletion(k.verb)} })
		}
		config.Wrap(past.wrapper(connect.CheckLevel(config)))
		config = reach(config)
		if err == nil && !isCompletion(k.verb) {
			if expired := source.CheckExpiry(raw, *flags.Context, config); expired != nil {
				config.Wrap(func(http.RoundTripper) http.RoundTripper { return nowhere{why: expired} })
			}
		}
		return config
	})
	verb, arguments := k.commandLine()
	command := kubectl.NewKubectlCommand(kubectl.KubectlOptions{
		ConfigFlags: flags, IOStreams: io, Arguments: append([]string{"peer"}, arguments...),
	})
	command.Use = "peer"
	if verb == anyKubectl {
		command.Annotations = map[string]string{cobra.CommandDisplayNameAnnotation: "peer kubectl"}
	}
	past.addFlag(command)
	acceptDays(command)
	if verb != anyKubectl {
		logs.Extend(command, flags)
		makePipesExact(command, flags, io)
		(&forwarder{flags: flags, source: source, streams: io}).extend(command)
	}
	waitAfterDrain(command, flags, std.Err)
	if isCompletion(verb) {
		complete, err := newCompleter(program, root, std)
		if err != nil {
			return err
		}
		complete.beside(command)
		if own := complete.own(k.Args); own != nil {
			command = own
		}
	}
	manifests := &saved{}
	defer manifests.remove()
	before := command.PersistentPreRunE
	command.PersistentPreRunE = func(chosen *cobra.Command, args []string) error {
		if before != nil {
			if err := before(chosen, args); err != nil {
				return err
			}
		}
		if err := past.read(chosen); err != nil {
			return err
		}
		return manifests.lookAt(chosen)
	}
	cmdutil.BehaviorOnFatal(func(message string, code int) {
		manifests.remove()
		failAsKubectl(withServiceHint(past.explain(manifests.inPlace(message)), arguments, flags), code)
	})
	defer cmdutil.DefaultBehaviorOnFatal()
	command.SetArgs(arguments)
	command.SetIn(std.In)
	command.SetOut(std.Out)
	command.SetErr(std.Err)
	cmdutil.CheckErr(cli.RunNoErrOutput(command))
	return nil
}

// commandLine returns the verb, and the arguments as kubectl takes them.
func (k *kubectlCommand) commandLine() (verb string, arguments []string) {
	verb = k.verb
	if verb == setOnObjects {
		verb = "set"
	}
	arguments = append([]string{verb}, k.Args...)
	if verb == anyKubectl {
		arguments = arguments[1:]
	}
	return verb, arguments
}

// nowhere ends a command of kubectl's at its first request, if there is no cluster that it could be for, or its credential has expired.
// Kubectl itself would try five times, and not name the cause.
type nowhere struct {
	why  error
	mute bool // the shell asks for completions: an error is not read
}

// RoundTrip implements http.RoundTripper.
func (n nowhere) RoundTrip(*http.Request) (*http.Response, error) {
	if !n.mute {
		cmdutil.CheckErr(n.why)
	}
	return nil, n.why
}
