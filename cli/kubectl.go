package cli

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
	"shoal/cli/client/stdio"
)

const kubectlGroup = "Kubernetes (as kubectl; see `peer VERB --help`)"

type kubectlVerb struct {
	name   string
	help   string
	hidden bool
}

// setOnObjects is kubectl's set beside our own, which has its name: what follows the word tells which one is meant.
const setOnObjects = "set-on-objects"

// anyKubectl is the prefix that k3s and MicroK8s users type. All words after it are kubectl's, also version, set and diff.
const anyKubectl = "kubectl"

// settable are the subcommands of kubectl's set.
var settable = []string{"env", "image", "resources", "selector", "serviceaccount", "sa", "subject"}

// kubectlVerbs are the commands of kubectl that this program answers to. What
// is missing has a meaning of its own here (version) or none (plugin).
var kubectlVerbs = []kubectlVerb{
	{name: "get", help: "Display one or many resources."},
	{name: "describe", help: "Show details of a resource."},
	{name: "apply", help: "Apply a configuration by file name or standard input."},
	{name: "create", help: "Create a resource from a file or from standard input."},
	{name: "delete", help: "Delete resources."},
	{name: "edit", help: "Edit a resource on the server."},
	{name: "logs", help: "Print the logs of a container."},
	{name: "exec", help: "Execute a command in a container."},
	{name: "attach", help: "Attach to a running container."},
	{name: "port-forward", help: "Forward local ports to a pod."},
	{name: "cp", help: "Copy files to and from containers."},
	{name: "top", help: "Display CPU and memory use."},
	{name: "rollout", help: "Manage the rollout of a resource."},
	{name: "scale", help: "Set a new size for a workload."},
	{name: "autoscale", help: "Autoscale a workload."},
	{name: "label", help: "Update the labels of a resource."},
	{name: "annotate", help: "Update the annotations of a resource."},
	{name: "patch", help: "Update fields of a resource."},
	{name: "replace", help: "Replace a resource."},
	{name: "wait", help: "Wait for a condition."},
	{name: "explain", help: "Get documentation for a resource."},
	{name: "expose", help: "Expose a workload as a Service."},
	{name: "run", help: "Run an image in a pod."},
	{name: setOnObjects, hidden: true},
	{name: "auth", help: "Inspect authorization."},
	{name: "certificate", help: "Approve or deny certificate requests."},
	{name: "cluster-info", help: "Display cluster information."},
	{name: "cordon", help: "Mark a node as unschedulable."},
	{name: "uncordon", help: "Mark a node as schedulable."},
	{name: "drain", help: "Drain a node for maintenance."},
	{name: "taint", help: "Update the taints of nodes."},
	{name: "debug", help: "Create debugging sessions for workloads and nodes."},
	{name: "diff", help: "Diff the live version against a would-be applied one; with --since, against an earlier point in time."},
	{name: "kustomize", help: "Build a kustomization."},
	{name: "events", help: "List events."},
	{name: "proxy", help: "Run a proxy to the API."},
	{name: "api-resources", help: "Print the supported API resources."},
	{name: "api-versions", help: "Print the supported API versions."},
	{name: "config", help: "Modify kubeconfig files."},
	{name: "completion", help: "Print shell completion code for all commands."},
	{name: anyKubectl, help: "Run any kubectl command, as in 'peer kubectl get pods'."},
	{name: "options", hidden: true},
	{name: "kuberc", hidden: true},
	{name: "__complete", hidden: true},
	{name: "__completeNoDesc", hidden: true},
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

func isKubectl(name string) bool {
	return slices.ContainsFunc(kubectlVerbs, func(v kubectlVerb) bool { return v.name == name })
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
func (k *kubectlCommand) Run(root *grammar, std stdio.Streams) error {
	missing := root.source().Missing()
	restore, err := root.source().Export()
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
		config.Wrap(past.wrap)
		return reach(config)
	})
	verb := k.verb
	if verb == setOnObjects {
		verb = "set"
	}
	arguments := append([]string{verb}, k.Args...)
	if verb == anyKubectl {
		arguments = arguments[1:]
	}
	command := kubectl.NewKubectlCommand(kubectl.KubectlOptions{
		ConfigFlags: flags, IOStreams: io, Arguments: append([]string{"peer"}, arguments...),
	})
	command.Use = "peer"
	if verb == anyKubectl {
		command.Annotations = map[string]string{cobra.CommandDisplayNameAnnotation: "peer kubectl"}
	}
	past.addFlag(command)
	acceptDays(command)
	waitAfterDrain(command, flags, std.Err)
	if isCompletion(verb) {
		complete, err := newCompleter(root, std)
		if err != nil {
			return err
		}
		complete.beside(command)
		if own := complete.own(k.Args); own != nil {
			command = own
		}
	}
	manifests := &saved{}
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
	cmdutil.BehaviorOnFatal(func(message string, code int) { failAsKubectl(past.explain(manifests.inPlace(message)), code) })
	defer cmdutil.DefaultBehaviorOnFatal()
	command.SetArgs(arguments)
	command.SetIn(std.In)
	command.SetOut(std.Out)
	command.SetErr(std.Err)
	cmdutil.CheckErr(cli.RunNoErrOutput(command))
	return nil
}
