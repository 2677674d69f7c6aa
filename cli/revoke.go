package cli

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/cli/client/access"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/pki"
)

// userRevocation is the change of `peer revoke user/NAME` and `peer kubeconfig --revoke NAME`.
func userRevocation(ctx context.Context, root *grammar, std stdio.Streams, user string) stdio.Change {
	return stdio.Change{
		Plan: func() error {
			if err := (pki.User{Name: user, Life: pki.UserCertificateLife}).Check(); err != nil {
				return err
			}
			_, err := fmt.Fprintf(std.Out, "Plan:\n- every certificate and OIDC token issued to %s so far is refused\n"+
				"- the user's role bindings stay\n", user)
			return err
		},
		Question: "Revoke the certificates of " + user + "?",
		Apply:    func() error { return revoke(ctx, root, std, user) },
	}
}

// revoke makes every peer refuse a user's credentials.
func revoke(ctx context.Context, root *grammar, std stdio.Streams, user string) error {
	if err := (pki.User{Name: user, Life: pki.UserCertificateLife}).Check(); err != nil {
		return err
	}
	client, err := root.signersClient()
	if err != nil {
		return err
	}
	since, err := access.Revoke(ctx, client, user)
	if err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "the certificates of %s from before %s are refused\n", user, since.UTC().Format(time.RFC3339))
	// The revocation is complete also if the user of this command may not read the roles.
	if known, err := access.ReadDirectory(ctx, client); err == nil && known.AfterRevocation(user) != "" {
		fmt.Fprintln(std.Out, stdio.Plain(known.AfterRevocation(user)))
	}
	fmt.Fprintln(std.Out, access.BackupAdvice)
	return nil
}

func (g *grammar) signersClient() (kubernetes.Interface, error) {
	config, err := g.signersCluster()
	if err != nil {
		return nil, err
	}
	return kubernetes.NewForConfig(config)
}

// signersCluster returns the client configuration of the data directory's cluster, regardless of the environment, because that cluster's CA
// signs the certificates of `peer kubeconfig`. If the data directory has no readable kubeconfig, the usual lookup applies.
func (g *grammar) signersCluster() (*rest.Config, error) {
	if connect.Readable(filepath.Join(g.DataDir, connect.KubeconfigName)) {
		g.warnOfOtherCluster()
		return connect.OwnCluster(g.DataDir)
	}
	return g.restConfig("")
}
