package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
)

func serviceHasExtraNames(t *testing.T, c *cluster) {
	ns := c.namespace(t, "extra-names")
	c.apply(t, ns, sh("client", "exec e2e pause")+`---
apiVersion: v1
kind: Service
metadata: {name: plausible-db, annotations: {shoal.io/names: "plausible_db,db.internal"}}
spec: {selector: {app: client}, ports: [{port: 5432}]}
`)
	c.podIs(t, ns, "client", "ready", ready)
	address := c.serviceIP(t, ns, "plausible-db")
	for _, name := range []string{"plausible_db", "db.internal"} {
		polling.Until(t, often, soon, name+" resolves in a pod", func(ctx context.Context) error {
			out, err := c.try(ctx, "", tools.kubectl, "-n", ns, "exec", "client", "--", "e2e", "resolve", name)
			if err == nil && strings.TrimSpace(out) != address {
				err = fmt.Errorf("it is %q, not %s", out, address)
			}
			return err
		})
	}
}
