package load

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"shoal/cli/client/compose"
)

// Namespace returns the named namespace. Without one it is where `peer up` deploys from the current directory, or else the kubeconfig's.
func Namespace(ctx context.Context, named, ofKubeconfig string) (string, error) {
	if named != "" || !HasFile(".") {
		return cmp.Or(named, ofKubeconfig), nil
	}
	project, err := Name(ctx, Options{Environ: os.Environ()})
	if err != nil {
		return "", fmt.Errorf("%w\nname the namespace with -n to do without the Compose file", err)
	}
	return compose.Name(project), nil
}
