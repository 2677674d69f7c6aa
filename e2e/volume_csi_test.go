package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/runtime/csi/csitest"
)

// volumesOfDriver: a CSI driver's volume is attached, mounted and grown, and detached when its pod is over. The test is the driver's part that
// attaches, which runs in the cluster with real ones.
func volumesOfDriver(t *testing.T, c *cluster) {
	ns, peer := c.namespace(t, "driver"), c.Peers[0]
	driver := &csitest.Driver{
		Kubelet: filepath.Join(peer.Dir, "node", "kubelet"), Volumes: t.TempDir(), Name: "disks.example.org",
		Capabilities: []rpc.NodeServiceCapability_RPC_Type{rpc.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME},
	}
	if answer, err := driver.Start(t.Context()); err != nil || !answer.PluginRegistered {
		t.Fatalf("%v, %v", answer, err)
	}
	defer driver.Stop()
	pod := strings.Replace(sh("writer", "echo kept > /data/file; exec e2e pause"), "  - name: main\n", "  - name: main\n    volumeMounts: [{name: data, mountPath: /data}]\n", 1)
	c.apply(t, ns, `
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: disks
  claimRef: {namespace: `+ns+`, name: disk}
  csi: {driver: disks.example.org, volumeHandle: one}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], storageClassName: disks, resources: {requests: {storage: 1Gi}}}
---
`+strings.Replace(pod, "spec:\n", "spec:\n  volumes: [{name: data, persistentVolumeClaim: {claimName: disk}}]\n", 1))
	attachments := c.client.StorageV1().VolumeAttachments()
	polling.Until(t, often, soon, "the volume is to be attached", func(ctx context.Context) error {
		all, err := attachments.List(ctx, metav1.ListOptions{})
		if err != nil || len(all.Items) != 1 {
			return fmt.Errorf("there are %d VolumeAttachments, %w", len(all.Items), err)
		}
		all.Items[0].Status.Attached = true
		_, err = attachments.UpdateStatus(ctx, &all.Items[0], metav1.UpdateOptions{})
		return err
	})
	c.podIs(t, ns, "writer", "ready", ready)
	polling.Until(t, often, soon, "the volume has what the pod writes", func(context.Context) error {
		kept, err := os.ReadFile(filepath.Join(driver.Volumes, "one", "file"))
		if err == nil && string(kept) != "kept\n" {
			err = fmt.Errorf("it has %q", kept)
		}
		return err
	})
	c.kubectl(t, "-n", ns, "delete", "pod", "writer")
	polling.Until(t, often, soon, "the volume is detached", func(ctx context.Context) error {
		all, err := attachments.List(ctx, metav1.ListOptions{})
		if err == nil && len(all.Items) > 0 {
			err = fmt.Errorf("%s is still there", all.Items[0].Name)
		}
		return err
	})
	wants(t, driver.Calls(), "Stage one, Publish one, Unpublish one, Unstage one")
	c.kubectl(t, "delete", "pv", "disk", "--wait=false")
}
