package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
)

// changedSecretRollsPods uses server-side apply, as Flux does, which must neither undo a reload nor cause one.
func changedSecretRollsPods(t *testing.T, c *cluster) {
	ns := c.namespace(t, "reload")
	deployment := strings.Replace(annotated(web("web", 1, "x"), "web", `reloader.stakater.com/auto: "true"`),
		"value: x", "valueFrom: {secretKeyRef: {name: answer, key: text}}", 1)
	apply := func(answer string) {
		t.Helper()
		_, err := c.try(t.Context(), fmt.Sprintf(`
{apiVersion: v1, kind: Secret, metadata: {name: answer}, stringData: {text: %s}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---%s`, answer, deployment), tools.kubectl, "apply", "--server-side", "-n", ns, "-f", "-")
		must(t, err)
	}
	apply("first")
	address := c.serviceIP(t, ns, "web") + ":8080"
	c.answers(t, "the first configuration", c.Peers[0].Host, address, "first")
	polling.Until(t, often, soon, "the digest is noted", func(context.Context) error {
		if !strings.Contains(c.kubectl(t, "-n", ns, "get", "deployment", "web", "-o", "jsonpath={.metadata.annotations}"), "secret/answer") {
			return errNotYet
		}
		return nil
	})

	c.kubectl(t, "-n", ns, "label", "secret", "answer", "no=roll")
	apply("second")
	c.answers(t, "the second configuration", c.Peers[0].Host, address, "second")
	c.eventSays(t, ns, "web", "Reloaded", "secret/answer")
	apply("second")

	c.kubectl(t, "-n", ns, "delete", "secret", "answer")
	apply("third")
	c.answers(t, "the re-created Secret", c.Peers[0].Host, address, "third")
	revision := c.kubectl(t, "-n", ns, "get", "deployment", "web", "-o", `jsonpath={.metadata.annotations.deployment\.kubernetes\.io/revision}`)
	if revision != "3" {
		t.Errorf("two changes led to revision %s", revision)
	}
}
