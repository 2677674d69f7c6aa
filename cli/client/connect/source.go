// Package connect finds a command's cluster: it reads the kubeconfig, fails over between peers, and sends requests to the API.
package connect

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// Choice is how a data directory was named. A named directory is the only one searched: a command for one cluster must not reach
// another because a file is missing, or because of the shell's environment.
type Choice int

// The ways to name a data directory.
const (
	ByDefault     Choice = iota
	ByEnvironment        // $SHOAL_DATA_DIR; $KUBECONFIG takes precedence
	ByFlag               // --data-dir; only --kubeconfig takes precedence
)

// Source says where commands look for a kubeconfig. The zero value, which the client uses, searches as kubectl does.
type Source struct {
	// DataDir is the data directory of this host's peer.
	DataDir string
	Choice  Choice
	// Down, if not nil, says why this host's peer is not running, or returns "".
	Down func() string
	// Warn, if not nil, is given warnings about the target, and about a credential that expires soon.
	Warn func(warning string)
}

// ErrNoKubeconfig means that no cluster is configured on a host that could run a peer.
var ErrNoKubeconfig = errors.New("no kubeconfig was found: run this as root on a peer, or give one with --kubeconfig or $KUBECONFIG. " +
	"To create a cluster, run `peer setup`. To try one, run `peer lab`, and then the export line that it prints")

// Missing is the error for a command that finds no kubeconfig.
func (s *Source) Missing() error {
	switch {
	case s.DataDir == "":
		return errors.New("no kubeconfig was found: create a cluster with `peer setup`, or give a kubeconfig with --kubeconfig or $KUBECONFIG")
	case Readable(filepath.Join(s.DataDir, "identity", "guest.json")):
		return errors.New("this peer is a guest, which has no kubeconfig: run this on a full peer, or give one with --kubeconfig or $KUBECONFIG")
	case s.Kubeconfig() == "":
		return ErrNoKubeconfig
	}
	return fmt.Errorf("%s has no kubeconfig, so no peer that serves the API has run on this data directory (a witness does not serve it): use "+
		"--data-dir or --kubeconfig", s.DataDir)
}

// Kubeconfig returns the kubeconfig of the data directory, or "" if $KUBECONFIG and ~/.kube/config apply.
func (s *Source) Kubeconfig() string {
	if s.DataDir == "" || s.Choice != ByFlag && os.Getenv(clientcmd.RecommendedConfigPathEnvVar) != "" {
		return ""
	}
	path := filepath.Join(s.DataDir, KubeconfigName)
	if s.Choice == ByDefault && !Readable(path) {
		return ""
	}
	return path
}

// Readable reports whether this user can open a file.
func Readable(path string) bool {
	file, err := os.Open(path)
	if err == nil {
		_ = file.Close()
	}
	return err == nil
}

// kubectlCache is a directory beside the kubeconfig of the data directory. In the user's home, kubectl's cache would outlive the peer.
const kubectlCache = "kubectl-cache"

// Export makes the data directory's kubeconfig the default of all kubectl commands, including `config`, through $KUBECONFIG.
func (s *Source) Export() (restore func(), err error) {
	path := s.Kubeconfig()
	if path == "" {
		return func() {}, nil
	}
	values := map[string]string{clientcmd.RecommendedConfigPathEnvVar: path}
	if os.Getenv("KUBECACHEDIR") == "" && Readable(path) {
		values["KUBECACHEDIR"] = filepath.Join(s.DataDir, kubectlCache)
	}
	var undo []func()
	for name, value := range values {
		if before, had := os.LookupEnv(name); had {
			undo = append(undo, func() { _ = os.Setenv(name, before) })
		} else {
			undo = append(undo, func() { _ = os.Unsetenv(name) })
		}
		if err := os.Setenv(name, value); err != nil {
			return nil, err
		}
	}
	return func() {
		for _, one := range undo {
			one()
		}
	}, nil
}

// OwnCluster returns the client configuration in a data directory, whatever the environment says.
func OwnCluster(dataDir string) (*rest.Config, error) {
	rules := &clientcmd.ClientConfigLoadingRules{ExplicitPath: filepath.Join(dataDir, KubeconfigName)}
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{})
	config, err := loader.ClientConfig()
	if err != nil {
		return nil, err
	}
	return FailOver(func() clientcmd.ClientConfig { return loader })(config), nil
}
