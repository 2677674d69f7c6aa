package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
)

// annotated adds annotations to the first object of a manifest whose metadata is only its name.
func annotated(manifest, name, annotations string) string {
	return strings.Replace(manifest, "metadata: {name: "+name+"}", fmt.Sprintf("metadata: {name: %s, annotations: {%s}}", name, annotations), 1)
}

// failedRolloutRollsBack deploys a crashing revision over a good one, while a client uses the Service.
func failedRolloutRollsBack(t *testing.T, c *cluster) {
	ns, peer := c.namespace(t, "rollback"), c.Peers[0]
	good := annotated(web("web", 2, "good"), "web", "shoal.io/on-failure: rollback")
	c.apply(t, ns, good+"---\n{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}\n")
	c.kubectl(t, "-n", ns, "rollout", "status", "deployment/web")
	before, address := identities(c.readyPods(t, soon, ns, "app=web", 2)), c.serviceIP(t, ns, "web")+":8080"
	c.answers(t, "the good revision", peer.Host, address, "good")
	client := c.keepAsking(t, "the Service", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		_, err := peer.Host.Fetch(ctx, "http://"+address+"/")
		return err
	})

	c.apply(t, ns, strings.Replace(good, `args: [serve, "8080"]`,
		`command: [sh, -c, "echo no database; exit 3"]`+"\n        terminationMessagePolicy: FallbackToLogsOnError", 1))
	c.refused(t, "", []string{"exceeded its progress deadline"}, "-n", ns, "rollout", "status", "deployment/web")
	c.eventSays(t, ns, "web", "RolloutFailed", "revision 2", "exited 3 times", "code 3", "no database")
	c.eventSays(t, ns, "web", "RolledBack", "revision 1")
	wants(t, c.kubectl(t, "-n", ns, "get", "deployment", "web", "-o", "jsonpath={.spec.template.spec.containers[0].command}"), "exit 3")
	polling.Until(t, often, soon, "the failed pod is gone, and peer why names the cause", func(ctx context.Context) error {
		if pods := c.readyOrNot(t, ns, "app=web"); len(pods) != 2 {
			return fmt.Errorf("%d pods", len(pods))
		}
		out, err := c.try(ctx, "", tools.peer, "why", "-n", ns, "deployment/web")
		if !strings.Contains(out, "was rolled back after a failed rollout") || !strings.Contains(out, "exited 3 times") {
			return fmt.Errorf("%s: %v", out, err)
		}
		return nil
	})

	c.kubectl(t, "-n", ns, "rollout", "undo", "deployment/web")
	c.kubectl(t, "-n", ns, "rollout", "status", "deployment/web")
	client.end(t, "during the rollback")
	if after := identities(c.readyPods(t, soon, ns, "app=web", 2)); after != before {
		t.Errorf("pods before:\n%s\nafter:\n%s", before, after)
	}

	out, err := c.try(t.Context(), "", tools.kubectl, "-n", ns, "annotate", "--overwrite", "deployment/web", "shoal.io/on-failure=true")
	must(t, err)
	wants(t, out, `Warning: shoal.io/on-failure: unknown value "true"`)
	c.eventSays(t, ns, "web", "InvalidAnnotation", "shoal.io/on-failure")
}
