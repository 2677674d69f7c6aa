package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// volumeIsSeeded mounts a claim over the image's /bin, so the container starts only if the claim has got the image's programs.
func volumeIsSeeded(t *testing.T, c *cluster) {
	ns := c.namespace(t, "seed")
	manifests := fmt.Sprintf(`
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: seeded, annotations: {shoal.io/seed: data}}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - {name: main, image: %s, volumeMounts: [{name: data, mountPath: /bin, subPath: programs}]}
`, testImage)
	c.apply(t, ns, manifests)
	c.podIs(t, ns, "seeded", "ready", ready)
	c.kubectl(t, "-n", ns, "exec", "seeded", "--", "mv", "/bin/yes", "/bin/renamed")
	c.kubectl(t, "-n", ns, "delete", "pod", "seeded")
	c.apply(t, ns, manifests)
	c.podIs(t, ns, "seeded", "ready", ready)
	files := c.kubectl(t, "-n", ns, "exec", "seeded", "--", "ls", "-1a", "/bin")
	if !strings.Contains(files, "\nrenamed\n") || strings.Contains(files, "\nyes\n") || strings.Contains(files, ".shoal-seed") {
		t.Errorf("the second pod finds:\n%s", files)
	}
}
