// Package client has the commands that need only the Kubernetes API or ssh. They compile for macOS, Windows and Linux, and are part of both
// binaries: cli/peer and cli/peer-client.
//
// A command is a kong struct, here or in a subpackage, and a field of Commands. Its Run method takes any of context.Context,
// *connect.Source and stdio.Streams. Its Help method returns the details of its help, in which lines that begin with a tab are examples.
package client

// Commands are the top-level commands of both binaries.
type Commands struct {
}

// ImageCommands are the subcommands of `peer image` in both binaries.
type ImageCommands struct {
}
