// Package client has the commands that need only the Kubernetes API or ssh. They compile for macOS, Windows and Linux, and are part of both
// binaries: cli/peer and cli/peer-client.
//
// A command is a kong struct, here or in a subpackage, and a field of Commands. Its Run method takes any of context.Context,
// *connect.Source and stdio.Streams. Its Help method returns the details of its help, in which lines that begin with a tab are examples.
package client

import (
	"shoal/cli/client/access"
	"shoal/cli/client/composecmd"
	"shoal/cli/client/images"
	"shoal/cli/client/setup"
	"shoal/cli/client/undo"
	"shoal/cli/client/up"
)

// Commands are the top-level commands of both binaries.
type Commands struct {
	Setup    setup.Command       `cmd:"" help:"Install Shoal on hosts over SSH, and make them a cluster."`
	Node     setup.NodeCommands  `cmd:"" help:"Add, remove, replace and reboot nodes, over SSH."`
	Up       up.Command          `cmd:"" help:"Deploy a Compose project or manifests as one release, which rolls back if it fails."`
	Down     up.DownCommand      `cmd:"" help:"Remove what peer up deployed, and keep the volumes."`
	Env      up.EnvCommands      `cmd:"" help:"Store the variables of a Compose project in the cluster."`
	Compose  composecmd.Commands `cmd:"" help:"Docker Compose's commands, with Docker's behaviour: logs, exec, run, cp and more."`
	Ps       composecmd.Ps       `cmd:"" help:"List the containers of a Compose project. Short for 'peer compose ps'."`
	Restart  composecmd.Restart  `cmd:"" help:"Restart Compose services. Short for 'peer compose restart'."`
	Stop     composecmd.Stop     `cmd:"" help:"Stop Compose services. Short for 'peer compose stop'."`
	Start    composecmd.Start    `cmd:"" help:"Start Compose services. Short for 'peer compose start'."`
	Undo     undo.Command        `cmd:"" help:"Revert your last release or change, or restore a deleted namespace."`
	Releases undo.ListCommand    `cmd:"" help:"List the revisions of the releases in a namespace."`
	Previews up.PreviewsCommand  `cmd:"" help:"List the preview environments of a project."`
	Status   statusCommand       `cmd:"" help:"Show peers, shards, leaders and problems as one peer sees them."`
	UI       uiCommand           `cmd:"" name:"ui" help:"Open the web UI: problems, workloads, nodes and recent changes."`
	Why      whyCommand          `cmd:"" help:"Explain why a workload, Service, Ingress, route, claim, node or URL does not work."`
	Explain  explainCommand      `cmd:"" name:"explain-placement" help:"Explain which node the scheduler chooses for a pod, and why."`
	Network  checkNetworkCommand `cmd:"" name:"check-network" help:"Test the pod network of each node with real packets."`
	Pods     checkPodsCommand    `cmd:"" name:"check-pods" help:"Test that each node can run a pod, with an exec and signals."`
	Df       dfCommand           `cmd:"" name:"df" help:"Show what uses the disks of the nodes, and what can be freed."`
	Since    sinceCommand        `cmd:"" name:"diff-in-time" help:"Compare the cluster at two points in time: peer diff --since TIME." hidden:""`
	Set      setCommand          `cmd:"" help:"Show or change cluster settings. With image, env, resources and the like, runs kubectl set."`
	Access   access.Commands     `cmd:"" help:"Give people and pipelines access to projects, list it, and remove it."`
	Alerts   alertsCommand       `cmd:"" help:"List and silence alerts, or print them as rules for Prometheus."`
	Backup   backupCommand       `cmd:"" help:"Create, list, check and restore backups of the cluster and its volumes."`
	Licenses licensesCommand     `cmd:"" help:"Print the licenses and notices of the third-party software in this binary."`
	Help     helpCommand         `cmd:"" help:"Read or search the manual, or show the help of a command."`
}

// ImageCommands are the subcommands of `peer image` in both binaries.
type ImageCommands struct {
	Push  images.PushCommand  `cmd:"" help:"Push an image to the cluster's registry."`
	Login images.LoginCommand `cmd:"" help:"Log docker, podman, skopeo and crane in to the cluster's registry."`
	Prune imagePruneCommand   `cmd:"" help:"Remove unused images from the nodes."`
}
