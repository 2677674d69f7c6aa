package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
)

func writeStatic(t *testing.T, folder, name, content string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(folder, 0o755), os.WriteFile(filepath.Join(folder, name), []byte(content), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func inNamespace(ns, pod string) string {
	return strings.Replace(pod, "metadata: {", "metadata: {namespace: "+ns+", ", 1)
}

// staticPodsRun: pods of a directory run on the host and are seen in the API, which cannot end them; they change and go with their files.
func staticPodsRun(t *testing.T, c *cluster, folder string) {
	ns, peer := c.namespace(t, "static"), c.Peers[0]
	// As Notepad saves it.
	saved := []byte{0xFF, 0xFE}
	for _, unit := range utf16.Encode([]rune(strings.ReplaceAll(inNamespace(ns, sh("noted", "echo first; exec e2e pause")), "\n", "\r\n"))) {
		saved = append(saved, byte(unit), byte(unit>>8))
	}
	writeStatic(t, folder, "bad.yaml", "apiVersion: v1\nkind: Pod\nmetadata: {name: bad}\nspec: {containers: [{name: Bad}]}\n")
	writeStatic(t, folder, "noted.yml", string(saved))
	name := "noted-" + peer.Name
	mirror := c.podIs(t, ns, name, "ready", ready)
	if mirror.Annotations[corev1.MirrorPodAnnotationKey] == "" || mirror.Annotations["kubernetes.io/config.source"] != "file" {
		t.Errorf("its mirror has the annotations %v", mirror.Annotations)
	}
	wants(t, c.kubectl(t, "-n", ns, "logs", name), "first")
	if out, err := peer.Command(t.Context(), "status"); err == nil || !strings.Contains(err.Error(), "bad.yaml: Pod bad: ") {
		t.Errorf("status says %s, %v", out, err)
	}

	// Deleted by somebody, it only loses its mirror.
	c.kubectl(t, "-n", ns, "delete", "pod", name)
	again := c.podIs(t, ns, name, "there again", func(pod *corev1.Pod) bool { return pod.UID != mirror.UID && ready(pod) })
	if was, is := mirror.Status.ContainerStatuses[0].ContainerID, again.Status.ContainerStatuses[0].ContainerID; was != is {
		t.Errorf("container %s was replaced by %s", was, is)
	}

	writeStatic(t, folder, "noted.yml", inNamespace(ns, sh("noted", "echo second; exec e2e pause")))
	c.podIs(t, ns, name, "changed", func(pod *corev1.Pod) bool { return pod.UID != again.UID && ready(pod) })
	wants(t, c.kubectl(t, "-n", ns, "logs", name), "second")
	if err := errors.Join(os.Remove(filepath.Join(folder, "noted.yml")), os.Remove(filepath.Join(folder, "bad.yaml"))); err != nil {
		t.Fatal(err)
	}
	polling.Until(t, often, soon, "it goes with its file", func(ctx context.Context) error {
		out, err := c.try(ctx, "", tools.kubectl, "-n", ns, "get", "pods", "-o", "name")
		if err != nil || strings.TrimSpace(out) != "" {
			return fmt.Errorf("there is %q, %w", out, errors.Join(err, errNotYet))
		}
		return nil
	})
}
