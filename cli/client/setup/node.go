package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup/remote"
	"shoal/cli/client/stdio"
)

// NodeCommand runs a command of a node's binary over SSH, as root.
type NodeCommand struct {
	// Host is a node's name or [USER@]HOST[:PORT]. If it is empty, the first running full peer with a saved login is used.
	Host string
	// Avoid are the names of nodes that are not chosen without Host.
	Avoid []string
	// Kubeconfig and Context select the cluster. They are empty for kubectl's defaults.
	Kubeconfig, Context string
	SSHFlags
	// Input is the command's standard input. If it is nil, the command reads only from a terminal: ssh in a shell's loop would consume the
	// loop's input.
	Input io.Reader
}

// ExitStatus is the error of a command that ran on the node and failed.
type ExitStatus int

func (e ExitStatus) Error() string { return fmt.Sprint("exit status ", int(e)) }

// Run connects, and runs `peer` with args. The standard output carries only the command's own bytes.
func (c NodeCommand) Run(ctx context.Context, args []string, std stdio.Streams) error {
	r := &run{Command: &Command{SSHFlags: c.SSHFlags}, std: stdio.Streams{In: std.In, Out: std.Err, Err: std.Err}}
	defer r.close()
	h, err := c.connect(ctx, r)
	if err != nil {
		return err
	}
	script := fmt.Sprintf("COLUMNS=%d %s", stdio.Width(std.Out), h.peer(args...))
	input := c.Input
	switch {
	case input != nil:
		script = "cat | " + script // a pipe can be opened as /dev/stdin; sshd's socket cannot
	case std.Interactive():
		script = stdio.TerminalVariable + "=1 " + script
		input = std.In
	default:
		input = strings.NewReader("")
	}
	status, err := h.shell.Exec(ctx, script, input, std.Out, std.Err)
	switch {
	case ctx.Err() != nil:
		return h.failure(errors.New("interrupted; the command may still complete its current step there"))
	case err != nil:
		return h.failure(err)
	case status != 0:
		return ExitStatus(status)
	}
	return nil
}

// config returns the kubeconfig with the selected context as its current one.
func (c NodeCommand) config() (*clientcmdapi.Config, error) {
	config, err := pathOptions(c.Kubeconfig).GetStartingConfig()
	if err != nil || c.Context == "" {
		return config, err
	}
	if config.Contexts[c.Context] == nil {
		return nil, fmt.Errorf("the kubeconfig has no context %q", c.Context)
	}
	config.CurrentContext = c.Context
	return config, nil
}

// entriesByNode returns the ID of the current context's cluster, and the entries that `peer setup` has saved for its nodes.
func entriesByNode(config *clientcmdapi.Config) (clusterID string, entries map[string]*clientcmdapi.Cluster) {
	clusterID, _ = recordedLogins(config, "")
	entries = map[string]*clientcmdapi.Cluster{}
	for name, entry := range config.Clusters {
		if clusterID != "" && connect.RecordedOrigin(entry).ClusterID == clusterID {
			entries[path.Base(name)] = entry
		}
	}
	return clusterID, entries
}

// HasLogin reports whether the kubeconfig has the login of a node of the selected cluster.
func (c NodeCommand) HasLogin() bool {
	config, err := c.config()
	if err != nil {
		return false
	}
	_, logins := recordedLogins(config, "")
	return len(logins) > 0
}

// connect returns the node on which the command runs.
func (c NodeCommand) connect(ctx context.Context, r *run) (*host, error) {
	config, err := c.config()
	if err != nil {
		return nil, err
	}
	clusterID, entries := entriesByNode(config)
	if c.Host == "" {
		maps.DeleteFunc(config.Clusters, func(name string, _ *clientcmdapi.Cluster) bool { return slices.Contains(c.Avoid, path.Base(name)) })
		h, err := r.firstFullPeer(ctx, config, clusterID)
		if err != nil {
			return nil, withAdvice("this command runs on a node, over SSH; name a full peer with --host", err)
		}
		return h, nil
	}
	h := &host{}
	if h.target, err = c.target(entries[c.Host]); err != nil {
		return nil, err
	}
	r.hosts = append(r.hosts, h)
	r.say(h, "connecting")
	err = r.dial(ctx, h)
	switch {
	case err != nil:
	case h.binary == "":
		err = errors.New("it has no peer installed")
	case clusterID != "" && h.clusterID != "" && h.clusterID != clusterID:
		err = fmt.Errorf("it belongs to another cluster than the context %q: choose its cluster with --context", config.CurrentContext)
	default:
		err = checkLevels(h)
	}
	return h, h.failure(err)
}

// target prefers the saved login of the node that Host names. entry may be nil.
func (c NodeCommand) target(entry *clientcmdapi.Cluster) (remote.Target, error) {
	if entry == nil || connect.RecordedOrigin(entry).Login.Target == "" {
		return remote.ParseTarget(c.Host)
	}
	login := connect.RecordedOrigin(entry).Login
	target, err := remote.ParseTarget(login.Target)
	target.Port = login.Port
	return target, err
}

// WithKnownServers gives a kubeconfig from a node the addresses of this machine's kubeconfig. A node knows only the addresses that the peers
// advertise, which are often private.
func (c NodeCommand) WithKnownServers(issued []byte) ([]byte, error) {
	config, err := c.config()
	if err != nil {
		return nil, err
	}
	result, err := clientcmd.Load(issued)
	if err != nil {
		return nil, fmt.Errorf("the node returned an unusable kubeconfig: %w", err)
	}
	_, known := entriesByNode(config)
	for name, entry := range result.Clusters {
		if own := known[path.Base(name)]; own != nil {
			entry.Server = own.Server
			entry.TLSServerName = own.TLSServerName
		}
	}
	return clientcmd.Write(*result)
}
