package client

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// commandGroups are the sections of `peer --help`, each with its commands in the order of a first use. A binary has only some of them.
var commandGroups = []struct {
	title    string
	commands []string
}{
	{"Apps:", []string{"up", "ps", "restart", "stop", "start", "compose", "env", "releases", "previews", "undo", "down", "image", "migrate"}},
	{"Troubleshooting:", []string{"status", "why", "ui", "alerts", "df", "check-network", "check-pods", "explain-placement"}},
	{"Data:", []string{"backup", "volume"}},
	{"Cluster:", []string{"setup", "node", "set", "upgrade", "recover"}},
	{"Access and keys:", []string{"access", "kubeconfig", "token", "rotate", "revoke", "set-trust"}},
	{"One node:", []string{"join", "leave", "uninstall", "fix-firewall", "audit"}},
	{"Labs and simulation:", []string{"lab", "sim", "bench"}},
}

// otherGroup has the commands that commandGroups does not list.
const otherGroup = "Other:"

// commandTopics are the pages of the manual that explain top-level commands.
var commandTopics = map[string]string{
	"up": "compose", "down": "compose", "compose": "compose", "ps": "compose", "restart": "compose", "stop": "compose", "start": "compose",
	"env": "stages", "previews": "previews",
	"releases": "releases", "undo": "undo", "image": "cluster-registry", "migrate": "migrating-from-k3s",
	"status": "troubleshooting", "why": "troubleshooting", "check-network": "troubleshooting", "ui": "web-ui", "alerts": "monitoring",
	"df": "disk-space", "explain-placement": "scheduling", "backup": "backup-restore", "volume": "storage",
	"setup": "setup", "set": "settings", "upgrade": "upgrades", "recover": "disaster-recovery",
	"access": "team", "node": "node-maintenance",
	"kubeconfig": "cluster-access", "token": "install", "rotate": "key-rotation", "revoke": "key-rotation", "set-trust": "guests",
	"join": "install", "leave": "node-maintenance", "uninstall": "uninstall", "fix-firewall": "firewall", "audit": "security",
	"lab": "lab", "sim": "simulation", "bench": "benchmarks", "help": "command-line", "licenses": "licenses", "check-pods": "troubleshooting",
}

// printHelp is kong's help with groups, and with pointers to the manual. Only the list of all commands gets the groups, because kong would
// repeat a group's title above the subcommands.
func printHelp(options kong.HelpOptions, command *kong.Context) error {
	top := command.Selected()
	if top == nil {
		groupCommands(command.Model.Node)
	}
	if err := kong.DefaultHelpPrinter(options, command); err != nil {
		return err
	}
	if top == nil {
		_, err := fmt.Fprintln(command.Stdout, `Run "peer help topics" for the manual, or "peer help WORD" to search it.`)
		return err
	}
	for top.Parent.Parent != nil {
		top = top.Parent
	}
	if topic := commandTopics[top.Name]; topic != "" {
		fmt.Fprintf(command.Stdout, "\nManual: peer help %s\n", topic)
	}
	return nil
}

// groupCommands sorts the top-level commands into commandGroups. kubectl's verbs already have a group, and come last.
func groupCommands(program *kong.Node) {
	var grouped, others, verbs []*kong.Node
	for _, group := range commandGroups {
		for _, name := range group.commands {
			if command := visibleCommand(program, name); command != nil {
				command.Group = &kong.Group{Key: group.title, Title: group.title}
				grouped = append(grouped, command)
			}
		}
	}
	for _, command := range program.Children {
		switch {
		case IsKubectl(command.Name):
			verbs = append(verbs, command)
		case !slices.Contains(grouped, command):
			command.Group = &kong.Group{Key: otherGroup, Title: otherGroup}
			others = append(others, command)
		}
	}
	program.Children = slices.Concat(grouped, others, verbs)
}

func subcommand(parent *kong.Node, name string) *kong.Node {
	if i := slices.IndexFunc(parent.Children, func(n *kong.Node) bool { return n.Name == name }); i >= 0 {
		return parent.Children[i]
	}
	return nil
}

func visibleCommand(parent *kong.Node, name string) *kong.Node {
	if command := subcommand(parent, name); command != nil && !command.Hidden {
		return command
	}
	return nil
}

// overview is what `peer` alone prints. It fits a terminal of 80 columns and 24 rows.
const overview = `Shoal runs containers on your own Linux hosts.

Create a cluster
  peer setup root@a root@b root@c   install Shoal on hosts over SSH
  peer node add root@d              add a host; also remove, replace, reboot
  peer join                         run a peer on this host
  peer lab                          try a cluster on this machine
Run an app, from the directory of its Compose file
  peer up                           deploy; roll back if that fails
  peer ps                           list the containers
  peer compose logs -f              follow the logs
  peer undo                         return to the previous release
  peer down                         remove the app, and keep its volumes
Operate
  peer status                       show nodes and problems
  peer why deployment/web           explain why something does not work
  peer ui                           open the web UI
  peer backup                       list the backups
  peer get pods -A                  use any of kubectl's commands
Learn
  peer help tutorial-app            an app with PostgreSQL, HTTPS and backups
  peer help topics                  the manual
  peer --help                       all commands
`

// printOverview leaves out the commands that the binary does not have.
func printOverview(out io.Writer, program *kong.Node) error {
	var text strings.Builder
	for line := range strings.Lines(overview) {
		example, isExample := strings.CutPrefix(line, "  peer ")
		if name, _, _ := strings.Cut(example, " "); !isExample || name == "--help" || visibleCommand(program, name) != nil {
			text.WriteString(line)
		}
	}
	_, err := io.WriteString(out, text.String())
	return err
}
