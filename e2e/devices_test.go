package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"shoal/internal/testkit/polling"
	"shoal/runtime/devices/plugintest"
)

// devicesOfPlugin: pods get the devices that a plugin of the host knows, and wait where there are too few.
func devicesOfPlugin(t *testing.T, c *cluster) {
	ns := c.namespace(t, "devices")
	plugin := &plugintest.Plugin{
		Dir: filepath.Join(c.Peers[0].Dir, "node", "kubelet", "device-plugins"), Resource: "example.org/gadget",
		Answer: &v1beta1.ContainerAllocateResponse{Devices: []*v1beta1.DeviceSpec{{HostPath: "/dev/null", ContainerPath: "/dev/gadget", Permissions: "rw"}}},
	}
	if err := plugin.Start(t.Context(), "a", "b"); err != nil {
		t.Fatal(err)
	}
	defer plugin.Stop()
	asking := func(name, n string) string {
		return strings.Replace(sh(name, "echo $GADGETS; ls /dev/gadget; exec e2e pause"), "  - name: main\n", "  - name: main\n    resources: {limits: {example.org/gadget: "+n+"}}\n", 1)
	}
	c.apply(t, ns, asking("two", "2"))
	c.podIs(t, ns, "two", "ready", ready)
	c.apply(t, ns, asking("late", "1"))
	c.eventSays(t, ns, "late", "FailedScheduling", "Insufficient example.org/gadget")
	wants(t, c.kubectl(t, "-n", ns, "logs", "two"), "a,b\n/dev/gadget")
	c.kubectl(t, "-n", ns, "delete", "pod", "two")
	c.podIs(t, ns, "late", "ready", ready)
}

// devicesOfClaims: pods with resource claims run when their claims have devices of the node's driver, and give them back. So do pods that ask for
// them by their limits.
func devicesOfClaims(t *testing.T, c *cluster) {
	ns, peer := c.namespace(t, "claims"), c.Peers[0]
	driver := &plugintest.Driver{Dir: filepath.Join(peer.Dir, "node", "kubelet"), Name: "gadget.example.org", Node: peer.Name, Client: c.client}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := driver.Start(ctx, "a"); err != nil {
		t.Fatal(err)
	}
	defer driver.Stop()
	claiming := func(name string) string {
		pod := strings.Replace(sh(name, "exec e2e pause"), "  - name: main\n", "  - name: main\n    resources: {claims: [{name: gadget}]}\n", 1)
		return strings.Replace(pod, "spec:\n", "spec:\n  resourceClaims: [{name: gadget, resourceClaimTemplateName: gadget}]\n", 1)
	}
	c.apply(t, ns, `
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: gadget}
spec: {extendedResourceName: example.org/claimed, selectors: [{cel: {expression: 'device.driver == "gadget.example.org"'}}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: gadget}
spec: {spec: {devices: {requests: [{name: one, exactly: {deviceClassName: gadget}}]}}}
---
`+claiming("first"))
	c.podIs(t, ns, "first", "ready", ready)
	if n := driver.Prepared(); n != 1 {
		t.Errorf("%d claims are prepared", n)
	}
	c.apply(t, ns, claiming("second"))
	c.eventSays(t, ns, "second", "FailedScheduling", "cannot allocate all claims")
	c.kubectl(t, "-n", ns, "delete", "pod", "first")
	c.podIs(t, ns, "second", "ready", ready)
	c.kubectl(t, "-n", ns, "delete", "pod", "second")
	c.apply(t, ns, strings.Replace(sh("third", "exec e2e pause"), "  - name: main\n", "  - name: main\n    resources: {limits: {example.org/claimed: 1}}\n", 1))
	c.podIs(t, ns, "third", "ready", ready)
	if n := driver.Prepared(); n != 1 {
		t.Errorf("%d claims are prepared for a pod that asks for devices by a limit", n)
	}
	c.kubectl(t, "-n", ns, "delete", "pod", "third")
	polling.Until(t, often, soon, "the device is given back", func(context.Context) error {
		if n := driver.Prepared(); n != 0 {
			return fmt.Errorf("%d claims are prepared", n)
		}
		return nil
	})
}
