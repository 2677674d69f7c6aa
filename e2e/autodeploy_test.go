package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"shoal/internal/testkit/polling"
)

// dirImage is in no registry.
const dirImage = "folder.example.com/demo:1"

// dirsApplied: what lies in the directories of a host is in the cluster, and what is taken out of them leaves it.
func dirsApplied(t *testing.T, c *cluster) {
	peer := c.Peers[0]
	write := func(file, content string) {
		t.Helper()
		path := filepath.Join(peer.Dir, file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	is := func(what, want string, args ...string) {
		t.Helper()
		polling.Until(t, often, soon, what, func(ctx context.Context) error {
			out, err := c.try(ctx, "", tools.kubectl, args...)
			if err != nil || strings.TrimSpace(out) != want {
				return fmt.Errorf("it is %q, %w", out, err)
			}
			return nil
		})
	}
	whole := filepath.Join(t.TempDir(), "whole.tar")
	image, err := tarball.ImageFromPath(tools.image, nil)
	if err != nil {
		t.Fatal(err)
	}
	tag, err := name.NewTag(dirImage)
	if err != nil {
		t.Fatal(err)
	}
	if err := tarball.WriteToFile(whole, tag, image); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(whole)
	if err != nil {
		t.Fatal(err)
	}
	write("images/demo.tar", string(content[:len(content)/2]))
	polling.Until(t, often, soon, "half an image is named", func(context.Context) error {
		if out, err := peer.Command(t.Context(), "status"); err == nil || !strings.Contains(err.Error(), "images/demo.tar: ") {
			return fmt.Errorf("status says %s, %w", out, err)
		}
		return nil
	})
	is("an event says so", "FolderFailed", "get", "events", "--field-selector", "reason=FolderFailed", "-o", "jsonpath={.items[0].reason}")
	write("images/demo.tar", string(content))
	write("manifests/demo/all.yaml", "\xEF\xBB\xBFapiVersion: v1\r\nkind: Namespace\r\nmetadata: {name: from-folder}\r\n---"+
		strings.Replace(strings.ReplaceAll(sh("demo", "sleep 600"), testImage, dirImage), "metadata: {", "metadata: {namespace: from-folder, ", 1))
	is("the pod runs", "Running", "get", "pod", "demo", "-n", "from-folder", "-o", "jsonpath={.status.phase}")

	write("charts/from-folder/web/Chart.yaml", "apiVersion: v2\nname: web\nversion: 1.0.0\n")
	write("charts/from-folder/web/values.yaml", "answer: wrong\n")
	write("charts/from-folder/web/templates/all.yaml", `
apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ .Release.Name }}"}
data: {answer: "{{ .Values.answer }}"}
---
apiVersion: batch/v1
kind: Job
metadata: {name: before, annotations: {helm.sh/hook: "pre-install"}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: `+testImage+`, command: ["true"]}]}}}
`)
	write("charts/from-folder/web.yaml", "answer: right\n")
	is("the chart is installed with its values", "right", "get", "configmap", "web", "-n", "from-folder", "-o", "jsonpath={.data.answer}")
	is("helm knows the release", "sh.helm.release.v1.web.v1", "get", "secrets", "-n", "from-folder", "-l", "owner=helm,name=web,status=deployed",
		"-o", "jsonpath={.items[*].metadata.name}")
	is("its hook has run", "1", "get", "job", "before", "-n", "from-folder", "-o", "jsonpath={.status.succeeded}")
	write("charts/from-folder/web.yaml", "answer: other\n")
	is("new values are an upgrade", "other", "get", "configmap", "web", "-n", "from-folder", "-o", "jsonpath={.data.answer}")
	if err := os.RemoveAll(filepath.Join(peer.Dir, "charts", "from-folder")); err != nil {
		t.Fatal(err)
	}
	is("the release is gone with its chart", "", "get", "secrets", "-n", "from-folder", "-l", "owner=helm", "--ignore-not-found")

	if err := os.RemoveAll(filepath.Join(peer.Dir, "manifests", "demo")); err != nil {
		t.Fatal(err)
	}
	is("the pod is gone with its file", "", "get", "pod", "demo", "-n", "from-folder", "--ignore-not-found")
	is("the namespace is kept", "from-folder", "get", "events", "--field-selector", "reason=NotPruned,involvedObject.name=from-folder", "-o",
		"jsonpath={.items[0].involvedObject.name}")
	is("and stays active", "Active", "get", "namespace", "from-folder", "-o", "jsonpath={.status.phase}")
	if out, err := peer.Command(t.Context(), "status"); err != nil {
		t.Errorf("afterwards: %v: %s", err, out)
	}
}
