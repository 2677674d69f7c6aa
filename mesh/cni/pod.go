package cni

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"

	"github.com/containernetworking/cni/libcni"
	current "github.com/containernetworking/cni/pkg/types/100"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/atomicfile"
)

// podLink is the name that package podnet gives the pod end of the veth pair.
const podLink = "eth0"

// Pod is the pod metadata that plugins receive.
type Pod struct {
	UID         string            `json:"uid"`
	Namespace   string            `json:"namespace"`
	Name        string            `json:"name"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// Link describes a pod's attachment to the pod network.
type Link struct {
	Namespace string // the path of its network namespace
	Host      string // the name of the host's end
	Addresses []netip.Addr
}

// shortQuantity excludes long numbers and exponents: resource.ParseQuantity would compute all digits of 1e-999999999.
var shortQuantity = regexp.MustCompile(`^\+?[0-9.]{1,32}([a-zA-Z]{1,2}|[eE][-+]?[0-9]{1,2})?$`)

// Bandwidth parses the value of a pod's bandwidth annotation, in bits per second. It returns 0 for an invalid one.
func Bandwidth(text string) int64 {
	if !shortQuantity.MatchString(text) {
		return 0
	}
	rate, err := resource.ParseQuantity(text)
	if err != nil {
		return 0
	}
	return rate.Value()
}

// runtime returns the same arguments that containerd passes to plugins.
func (p Pod) runtime(namespace string) *libcni.RuntimeConf {
	r := &libcni.RuntimeConf{
		ContainerID: p.UID, NetNS: namespace, IfName: podLink,
		Args: [][2]string{
			{"IgnoreUnknown", "1"}, {"K8S_POD_NAMESPACE", p.Namespace}, {"K8S_POD_NAME", p.Name}, {"K8S_POD_INFRA_CONTAINER_ID", p.UID},
			{"K8S_POD_UID", p.UID},
		},
		CapabilityArgs: map[string]any{"io.kubernetes.cri.pod-annotations": p.Annotations},
	}
	bandwidth := map[string]int64{}
	for _, direction := range []string{"ingress", "egress"} {
		if rate := Bandwidth(p.Annotations["kubernetes.io/"+direction+"-bandwidth"]); rate > 0 {
			// In bits. The burst is a tenth of a second's traffic, and always fits the largest packet.
			bandwidth[direction+"Rate"], bandwidth[direction+"Burst"] = rate, min(max(rate/10, 1<<20), 1<<31)
		}
	}
	if len(bandwidth) > 0 {
		r.CapabilityArgs["bandwidth"] = bandwidth
	}
	return r
}

func (c *Chain) result(uid string) string { return filepath.Join(c.cfg.Dir, "results", uid) }

// writeResult stores the output of our own plugin for a pod. The next plugin parses it in the cniVersion of the list.
func (c *Chain) writeResult(uid, version string, link Link) error {
	result := current.Result{
		CNIVersion: specVersion, Interfaces: []*current.Interface{{Name: link.Host}, {Name: podLink, Sandbox: c.namespace(uid)}},
	}
	for _, address := range link.Addresses {
		alone := net.IPNet{IP: address.AsSlice(), Mask: net.CIDRMask(address.BitLen(), address.BitLen())}
		result.IPs = append(result.IPs, &current.IPConfig{Interface: new(1), Address: alone})
	}
	converted, err := result.GetAsVersion(version)
	if err != nil {
		return fmt.Errorf("cniVersion %q is not supported: %w", version, err)
	}
	text, err := json.Marshal(converted)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.result(""), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(c.result(uid), text, atomicfile.Volatile)
}
