package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup"
	"shoal/cli/client/stdio"
	"shoal/peer/ops/adminapi"
)

// SocketName is the admin socket inside a data directory.
const SocketName = "peer.sock"

// admin returns the client for the calls about the whole cluster. On a node that is the admin socket, which needs no kubeconfig and also works on
// a witness. Elsewhere, and if a flag names a cluster, it is the API.
func admin(flags connect.Flags, source *connect.Source) (*adminapi.Client, error) {
	socket := adminapi.NewClient(filepath.Join(source.DataDir, SocketName))
	mayBeNode := source.DataDir != "" && flags == connect.Flags{}
	if _, err := os.Stat(source.DataDir); mayBeNode && (source.Choice != connect.ByDefault || !errors.Is(err, fs.ErrNotExist)) {
		return socket, nil
	}
	cluster, err := flags.Connect(source)
	if mayBeNode && errors.Is(err, connect.ErrNoKubeconfig) {
		return socket, nil // its error says that no peer has run here
	}
	if err != nil {
		return nil, err
	}
	return adminapi.NewRemoteClient(cluster.HTTP, cluster.Host), nil
}

// clusterCall has the flags of the commands that the client of version 0.5 ran over SSH. They use admin like all others. SSH remains for a
// cluster whose API does not take the call: its peers are older, the port is closed, or the kubeconfig is not a valid administrator's.
type clusterCall struct {
	connect.Flags
	Host      string `hidden:"" placeholder:"HOST"`
	Identity  string `hidden:"" short:"i" placeholder:"FILE"`
	SSHConfig string `hidden:"" short:"F" name:"ssh-config" placeholder:"FILE"`
}

// probeTimeout bounds the wait for an API that accepts connections, but does not respond.
const probeTimeout = 10 * time.Second

// run chooses the route before the command begins, so that no change is ever requested on both.
func (c clusterCall) run(ctx context.Context, parsed *kong.Context, source *connect.Source, std stdio.Streams,
	call func(*adminapi.Client) error) error {
	isClient := source.DataDir == ""
	name := strings.TrimPrefix(parsed.Selected().FullPath(), "peer ")
	overSSH := func() error { return runOverSSH(ctx, name, parsed.Args[len(strings.Fields(name)):], std) }
	switch {
	case c.Host != "" && isClient:
		return overSSH()
	case c.Host != "":
		return errors.New("only the client takes --host: a node's binary asks its own peer")
	}
	peer, err := admin(c.Flags, source)
	if isClient && (setup.NodeCommand{Kubeconfig: c.Kubeconfig, Context: c.Context}).HasLogin() {
		if err == nil {
			probing, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			err = peer.Probe(probing)
		}
		if err != nil && ctx.Err() == nil {
			reason := stdio.Plain(err.Error())
			if errors.Is(err, adminapi.ErrNotRemote) {
				reason = "the peer is older than 0.6"
			}
			fmt.Fprintln(std.Err, "Using SSH instead of the API: "+reason)
			return overSSH()
		}
	}
	if err != nil {
		return err
	}
	return call(peer)
}
