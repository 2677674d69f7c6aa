package compose

import (
	"cmp"
	"math"
	"regexp"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/warning"
)

// defaultCPUPeriod is the kernel's, in microseconds.
const defaultCPUPeriod = 100_000

func (c *converter) convertResources(s *service) {
	limits := *cmp.Or(s.deploy.Resources.Limits, &types.Resource{})
	reserved := *cmp.Or(s.deploy.Resources.Reservations, &types.Resource{})
	cpus := cmp.Or(float64(s.CPUS), float64(limits.NanoCPUs), float64(s.CPUQuota)/float64(cmp.Or(s.CPUPeriod, defaultCPUPeriod)))
	milli := func(cpus float64) *resource.Quantity {
		return resource.NewMilliQuantity(int64(math.Round(max(cpus, 0)*1000)), resource.DecimalSI)
	}
	c.setResource(s, corev1.ResourceCPU, milli(float64(reserved.NanoCPUs)), milli(cpus))
	c.setResource(s, corev1.ResourceMemory, size(cmp.Or(s.MemReservation, reserved.MemoryBytes)), size(cmp.Or(s.MemLimit, limits.MemoryBytes)))

	var gpus int64
	for _, request := range s.Gpus {
		gpus += c.countGPUs(s.key("gpus"), request)
	}
	for _, request := range reserved.Devices {
		key := s.key("deploy.resources.reservations.devices")
		if request.Driver != "nvidia" && !slices.Contains(request.Capabilities, "gpu") {
			c.refuse(key, useManifest, "only GPUs are supported")
			continue
		}
		gpus += c.countGPUs(key, request)
	}
	runtime := s.Runtime
	if gpus > 0 {
		count := resource.NewQuantity(gpus, resource.DecimalSI)
		c.setResource(s, gpuResource, count, count)
		s.exclusive = "it holds a GPU"
		if runtime == "" {
			runtime = c.gpuRuntime(s)
		}
	}
	c.convertRuntime(s, runtime)
}

const gpuResource = "nvidia.com/gpu"

// gpuRuntime returns the runtime of a service with GPUs that names none.
func (c *converter) gpuRuntime(s *service) string {
	const class = "nvidia"
	if !slices.Contains(c.Cluster.RuntimeClasses, class) {
		return ""
	}
	if s.keepsImage() && s.deployed.Spec.RuntimeClassName == nil {
		if _, hasGPU := s.deployed.Spec.Containers[0].Resources.Limits[gpuResource]; hasGPU {
			c.warn(warning.Unavailable, s.key("runtime"),
				"the service keeps the default runtime until its image changes; `runtime: %s` changes it now", class)
			return ""
		}
	}
	return class
}

func size(bytes types.UnitBytes) *resource.Quantity {
	return resource.NewQuantity(max(int64(bytes), 0), resource.BinarySI)
}

// setResource sets the request even if it is 0: Kubernetes would default it to the limit, but a limit reserves nothing in Compose.
func (c *converter) setResource(s *service, name corev1.ResourceName, request, limit *resource.Quantity) {
	if request.IsZero() && limit.IsZero() {
		return
	}
	r := &s.container.Resources
	if r.Requests == nil {
		r.Requests, r.Limits = corev1.ResourceList{}, corev1.ResourceList{}
	}
	r.Requests[name] = *request
	if limit.IsZero() {
		return
	}
	r.Limits[name] = *limit
	if request.Cmp(*limit) > 0 {
		c.refuse(s.key(""), "lower the reservation", "the %s reservation of %s exceeds the limit of %s", name, request, limit)
	}
}

func (c *converter) countGPUs(key string, request types.DeviceRequest) int64 {
	switch {
	case request.Driver != "" && request.Driver != "nvidia":
		c.refuse(key, useManifest, "the driver %s is not supported", request.Driver)
	case len(request.IDs) > 0:
		c.warn(warning.Cost, key, "the device plugin chooses the GPUs; only the number of device_ids is used")
		return int64(len(request.IDs))
	case request.Count < 0:
		c.warn(warning.Cost, key, "the service gets one GPU instead of all; set count for more")
		return 1
	}
	return max(int64(request.Count), 0)
}

var shimName = regexp.MustCompile(`^io\.containerd\.([^.]+)\.v\d+$`)

func (c *converter) convertRuntime(s *service, runtime string) {
	if runtime = shimName.ReplaceAllString(runtime, "$1"); runtime == "" || runtime == "runc" {
		return
	}
	class := Name(runtime)
	if c.Cluster.RuntimeClasses != nil && !slices.Contains(c.Cluster.RuntimeClasses, class) {
		c.refuse(s.key("runtime"), "install the runtime on the nodes, and create the RuntimeClass", "there is no RuntimeClass %s", class)
	}
	s.pod.Spec.RuntimeClassName = &class
}
