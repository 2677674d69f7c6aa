package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
)

// podsWaitForDependencies starts a web server after a migration, which starts after a database.
func podsWaitForDependencies(t *testing.T, c *cluster) {
	ns := c.namespace(t, "after")
	const gate = "schedulingGates: [{name: shoal.io/after}]"
	c.apply(t, ns, strings.Replace(annotated(web("web", 1, "web"), "web", "shoal.io/after: job/migrate"), "      containers:\n",
		"      "+gate+"\n      containers:\n", 1)+fmt.Sprintf(`---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {shoal.io/after: deployment/db}}
spec:
  template:
    spec:
      %s
      restartPolicy: Never
      containers: [{name: main, image: %s, command: ["true"]}]
`, gate, testImage))
	for workload, want := range map[string]string{
		"deployment/web": "waits for job/migrate to complete", "job/migrate": "waits for deployment/db, which does not exist",
	} {
		polling.Until(t, often, soon, workload+" "+want, func(ctx context.Context) error {
			if out, err := c.try(ctx, "", tools.peer, "why", "-n", ns, workload); !strings.Contains(out, want) {
				return fmt.Errorf("%s: %v", out, err)
			}
			return nil
		})
	}
	c.apply(t, ns, web("db", 1, "db"))
	c.kubectl(t, "-n", ns, "rollout", "status", "deployment/web")
	wants(t, c.kubectl(t, "-n", ns, "get", "job", "migrate"), "Complete")

	// The replacement of a pod of a good revision waits for nothing.
	c.kubectl(t, "-n", ns, "delete", "job", "migrate")
	c.kubectl(t, "-n", ns, "delete", "pod", "-l", "app=web")
	c.readyPods(t, soon, ns, "app=web", 1)
}
