package client

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/cert"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
)

// SocketName is the admin socket inside a data directory.
const SocketName = "peer.sock"

// admin returns the client for the calls about the whole cluster. On a node that is the admin socket, which needs no kubeconfig and also works on
// a witness. Elsewhere, and if a flag names a cluster, it is the API.
func admin(flags connect.Flags, source *connect.Source) (*adminapi.Client, error) {
	socket := adminapi.NewCommandClient(filepath.Join(source.DataDir, SocketName))
	if usesSocket(flags, source) {
		WarnOfOtherCluster(source, "; --kubeconfig or --context selects that one")
		return socket, nil
	}
	cluster, err := flags.Connect(source)
	if mayBeNode(flags, source) && errors.Is(err, connect.ErrNoKubeconfig) {
		return socket, nil // its error says that no peer has run here
	}
	if err != nil {
		return nil, err
	}
	return adminapi.NewRemoteClient(cluster.HTTP, cluster.Host), nil
}

func mayBeNode(flags connect.Flags, source *connect.Source) bool {
	return source.DataDir != "" && flags == connect.Flags{}
}

func usesSocket(flags connect.Flags, source *connect.Source) bool {
	_, err := os.Stat(source.DataDir)
	return mayBeNode(flags, source) && (source.Choice != connect.ByDefault || !errors.Is(err, fs.ErrNotExist))
}

// WarnOfOtherCluster is for a command that acts on this node's cluster. It warns if $KUBECONFIG selects another. advice ends the warning.
func WarnOfOtherCluster(source *connect.Source, advice string) {
	if source.Warn == nil {
		return
	}
	if server := otherCluster(source); server != "" {
		source.Warn(stdio.Plain(warning.Surprise.Textf("this command acts on the cluster of this node (%s), and not on %s of $KUBECONFIG%s",
			source.DataDir, server, advice)))
	}
}

// otherCluster returns the server that $KUBECONFIG selects, if that belongs to another cluster than this node does.
func otherCluster(source *connect.Source) string {
	if source.Choice == connect.ByFlag || os.Getenv(clientcmd.RecommendedConfigPathEnvVar) == "" {
		return ""
	}
	own, err := cert.CertsFromFile(filepath.Join(source.DataDir, "identity", "ca.crt"))
	if err != nil { // no peer has run here, or this user may not use its socket either
		return ""
	}
	// After a key rotation, the node's kubeconfig has the present CA.
	if _, config, err := (connect.Flags{Kubeconfig: filepath.Join(source.DataDir, connect.KubeconfigName)}).Load(source); err == nil {
		own = append(own, authorities(config)...)
	}
	_, config, err := connect.Flags{}.Load(source)
	if err != nil { // $KUBECONFIG selects no cluster
		return ""
	}
	if slices.ContainsFunc(authorities(config), func(ca *x509.Certificate) bool { return slices.ContainsFunc(own, ca.Equal) }) {
		return ""
	}
	return config.Host
}

// authorities returns the CAs by which a kubeconfig knows its cluster. What cannot be read identifies no cluster.
func authorities(config *rest.Config) []*x509.Certificate {
	_ = rest.LoadTLSFiles(config)
	all, _ := cert.ParseCertsPEM(config.CAData)
	return all
}

// clusterCall has the flags of the commands that also work over SSH. They use admin like all others. SSH is for a cluster whose API does not
// take the call: the port is closed, or the kubeconfig is not a valid administrator's.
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
		if err != nil && ctx.Err() == nil && !errors.As(err, new(adminapi.LevelError)) {
			fmt.Fprintln(std.Err, "Using SSH instead of the API: "+stdio.Plain(err.Error()))
			return overSSH()
		}
	}
	if err != nil {
		return err
	}
	return call(peer)
}
