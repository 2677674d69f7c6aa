package client

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"shoal/cli/client/connect"
	"shoal/peer/ops/adminapi"
)

// SocketName is the admin socket inside a data directory.
const SocketName = "peer.sock"

// admin returns the client for the status and the settings. On a node that is the admin socket, which needs no kubeconfig and also works on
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
