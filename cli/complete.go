package cli

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"shoal/cli/client/stdio"
	"shoal/peer/ops/adminapi"
	"shoal/peer/pki/kube"
	"shoal/sim"
)

// Shell completion is kubectl's: `peer completion SHELL` prints its script, which asks `peer __complete WORD…` at each press of the key. For
// the verbs that are ours the same library answers, from commands made after kong's grammar.

// completionTimeout bounds what a press of the key may wait for a peer.
const completionTimeout = 3 * time.Second

// isCompletion reports whether a verb of kubectl's is the one that the shells ask.
func isCompletion(verb string) bool {
	return verb == cobra.ShellCompRequestCmd || verb == cobra.ShellCompNoDescRequestCmd
}

// completer knows what the words of our own commands can be.
type completer struct {
	root  *grammar
	model *kong.Application
}

// newCompleter reads the grammar.
func newCompleter(root *grammar, std stdio.Streams) (*completer, error) {
	parser, err := newParser(new(grammar), std, func(int) {})
	if err != nil {
		return nil, err
	}
	return &completer{root: root, model: parser.Model}, nil
}

// own returns our commands if the words to complete belong to one of them, and nil if they are kubectl's. `peer set` is both.
func (c *completer) own(words []string) *cobra.Command {
	if len(words) < 2 { // the verb itself is being typed, or nothing
		return nil
	}
	verb := words[0]
	if verb == "set" || isKubectl(verb) || !slices.ContainsFunc(c.model.Children, func(n *kong.Node) bool { return n.Name == verb }) {
		return nil
	}
	top := &cobra.Command{Use: "peer", CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true}}
	c.flags(top, c.model.Flags)
	c.add(top, c.model.Node)
	return top
}

// beside puts our verbs beside kubectl's, and takes away those of kubectl that this program does not answer to.
func (c *completer) beside(kubectl *cobra.Command) {
	for _, command := range kubectl.Commands() {
		switch {
		case command.Name() == "set":
			command.ValidArgsFunction = c.arguments("set")
		case !isKubectl(command.Name()) && command.Name() != "help":
			kubectl.RemoveCommand(command)
		}
	}
	c.add(kubectl, c.model.Node)
}

// add makes commands of a node's children, those of kubectl and the hidden ones left out.
func (c *completer) add(parent *cobra.Command, node *kong.Node) {
	for _, child := range node.Children {
		if child.Hidden || child.Passthrough ||
			slices.ContainsFunc(parent.Commands(), func(p *cobra.Command) bool { return p.Name() == child.Name }) {
			continue
		}
		path := strings.TrimPrefix(child.Path(), "peer ")
		command := &cobra.Command{Use: child.Name, Short: child.Help, ValidArgsFunction: c.arguments(path)}
		if len(child.Children) == 0 {
			command.Run = func(*cobra.Command, []string) {}
		}
		c.flags(command, child.Flags)
		c.add(command, child)
		parent.AddCommand(command)
	}
}

// flags gives a command its flags, with the values of those that have a fixed set.
func (c *completer) flags(command *cobra.Command, flags []*kong.Flag) {
	for _, flag := range flags {
		if flag.Hidden || flag.Name == "help" || command.Flags().Lookup(flag.Name) != nil {
			continue
		}
		short := ""
		if flag.Short != 0 {
			short = string(flag.Short)
		}
		if flag.IsBool() {
			command.PersistentFlags().BoolP(flag.Name, short, false, flag.Help)
			if flag.Tag.Negatable != "" {
				command.PersistentFlags().Bool("no-"+flag.Name, false, flag.Help)
			}
			continue
		}
		command.PersistentFlags().StringP(flag.Name, short, "", flag.Help)
		if slices.Contains([]string{"FILE", "DIR", "SOCKET"}, flag.PlaceHolder) {
			continue // the shell knows files
		}
		values := flag.EnumSlice()
		find := func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			if flag.Name == "peer" {
				return c.peers(), cobra.ShellCompDirectiveNoFileComp
			}
			return values, cobra.ShellCompDirectiveNoFileComp
		}
		_ = command.RegisterFlagCompletionFunc(flag.Name, find) // fails for flags that are not there: this one is
	}
}

// arguments returns what finds the values of a command's arguments.
func (c *completer) arguments(path string) cobra.CompletionFunc {
	return func(command *cobra.Command, before []string, typed string) ([]string, cobra.ShellCompDirective) {
		var values []string
		switch path {
		case "join":
			values = c.peers()
		case "recover":
			values = c.shards()
		case "set":
			if len(before) == 0 {
				values = c.settings()
			}
		case "explain-placement":
			if len(before) == 0 {
				namespace, _ := command.Flags().GetString("namespace")
				values = c.pods(namespace, typed)
			}
		case "token delete":
			values = c.tokens()
		case "sim show":
			values = sim.Builtin()
		case "sim run": // a file, or a name
			return matching(sim.Builtin(), before, typed), cobra.ShellCompDirectiveDefault
		case "backup", "backup create", "backup key", "backup list", "restore", "image import":
			return nil, cobra.ShellCompDirectiveDefault
		}
		return matching(values, before, typed), cobra.ShellCompDirectiveNoFileComp
	}
}

// matching leaves out values that begin otherwise than what was typed, and those that were given already.
func matching(values, given []string, typed string) []string {
	return slices.DeleteFunc(slices.Clone(values), func(value string) bool {
		name, _, _ := strings.Cut(value, "\t")
		return !strings.HasPrefix(name, typed) || slices.Contains(given, name)
	})
}

// status asks the peer on this host. Whatever is wrong, a press of the key is no place to say it: there is nothing to choose from.
func (c *completer) status() *adminapi.Status {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	status, err := c.root.local().Status(ctx)
	if err != nil {
		return &adminapi.Status{}
	}
	return status
}

func (c *completer) peers() (addresses []string) {
	for _, peer := range c.status().Peers {
		addresses = append(addresses, peer.Address+"\t"+peer.Name)
	}
	return addresses
}

func (c *completer) shards() (numbers []string) {
	for _, shard := range c.status().Shards {
		state := "has quorum"
		if shard.Lost {
			state = "has lost quorum"
		}
		numbers = append(numbers, strconv.FormatUint(shard.Shard, 10)+"\t"+state)
	}
	return numbers
}

func (c *completer) settings() (names []string) {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	settings, _ := c.root.local().Settings(ctx)
	for _, setting := range settings {
		names = append(names, setting.Name+"\t"+setting.Help)
	}
	return names
}

func (c *completer) tokens() (ids []string) {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	list, err := c.root.Token.list(ctx, c.root)
	if err != nil {
		return nil
	}
	for i := range list.Items {
		if record, err := kube.ReadToken(&list.Items[i]); err == nil {
			ids = append(ids, record.ID+"\t"+record.Description)
		}
	}
	return ids
}

// pods lists the pods of a namespace; what was typed may begin with another one, as in NAMESPACE/POD.
func (c *completer) pods(namespace, typed string) (names []string) {
	prefix := ""
	if space, _, both := strings.Cut(typed, "/"); both {
		namespace, prefix = space, space+"/"
	}
	config, err := c.root.restConfig("")
	if err != nil {
		return nil
	}
	client, err := corev1.NewForConfig(config)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	if namespace == "" {
		namespace = metav1.NamespaceDefault
	}
	list, err := client.Pods(namespace).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return nil
	}
	for i := range list.Items {
		names = append(names, prefix+list.Items[i].Name)
	}
	return names
}
