package schedule

import (
	"slices"
	"strconv"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/structured"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/guest"
	"shoal/placement"
)

// What the allocator is to do beside its basics: the parts of dynamic resource allocation that are on in v1.37.
var deviceFeatures = structured.Features{
	AdminAccess: true, PrioritizedList: true, DeviceTaints: true, PartitionableDevices: true, ConsumableCapacity: true, FractionalCapacityRange: true,
	DeviceBindingAndStatus: true,
}

// maxExpressions bounds the compiled expressions that classes and claims select devices by. They are the same ones nearly always.
const maxExpressions = 100

var expressions = sync.OnceValue(func() *cel.Cache { return cel.NewCache(maxExpressions, cel.Features{EnableConsumableCapacity: true}) })

// deviceUse is what claims have of devices, for the allocator.
type deviceUse struct{ structured.AllocatedState }

func newDeviceUse() deviceUse {
	return deviceUse{structured.AllocatedState{
		AllocatedDevices: sets.New[structured.DeviceID](), AllocatedSharedDeviceIDs: sets.New[structured.SharedDeviceID](),
		AggregatedCapacity: structured.NewConsumedCapacityCollection(),
	}}
}

// add counts a share once, however often it is told of.
func (u deviceUse) add(pool placement.DevicePool, s *placement.DeviceShare) {
	device := structured.MakeDeviceID(pool.Driver, pool.Pool, s.Device)
	if s.Share == "" {
		u.AllocatedDevices.Insert(device)
		return
	}
	if part := structured.MakeSharedDeviceID(device, &s.Share); !u.AllocatedSharedDeviceIDs.Has(part) {
		u.AllocatedSharedDeviceIDs.Insert(part)
		u.AggregatedCapacity.Insert(structured.NewDeviceConsumedCapacity(device, s.Consumed))
	}
}

func (u deviceUse) addAll(shares map[placement.DevicePool][]placement.DeviceShare) {
	for pool, some := range shares {
		for i := range some {
			u.add(pool, &some[i])
		}
	}
}

// mayReport reports whether a node is believed that devices of a pool are in use. A guest is only for its own pools.
func (b *batch) mayReport(node *placement.Node, driver, pool string) bool {
	if !guest.Is(node.Object) {
		return true
	}
	if b.poolNodes == nil {
		b.poolNodes = map[placement.DevicePool]string{}
		for _, slice := range b.view.DeviceSlices.All() {
			b.poolNodes[placement.DevicePool{Driver: slice.Spec.Driver, Pool: slice.Spec.Pool.Name}] = ptr.Deref(slice.Spec.NodeName, "")
		}
	}
	return b.poolNodes[placement.DevicePool{Driver: driver, Pool: pool}] == node.Name
}

// devicesInUse are those of the own claims, of other shards' as the nodes have reported them, of both as the records of shared pools have them,
// and of this batch. What a pod or its claims may still get by an earlier decision is theirs to have: only one of both decisions can come to be.
func (b *batch) devicesInUse(pod *corev1.Pod, wants []*resourcev1.ResourceClaim) structured.AllocatedState {
	use := newDeviceUse()
	for _, claim := range b.view.DeviceClaims.All() {
		use.addAll(placement.SharesOf(claim, claim.Status.Allocation, nil))
	}
	b.view.EachShare(func(pool placement.DevicePool, s *placement.DeviceShare) {
		own := s.Namespace == pod.Namespace && s.Pod == pod.Name && strconv.FormatInt(s.Seen, 10) == pod.ResourceVersion
		if !own && !slices.ContainsFunc(wants, func(c *resourcev1.ResourceClaim) bool { return c.UID == s.ClaimUID }) {
			use.add(pool, s)
		}
	})
	for _, node := range b.view.Slots() {
		for _, device := range node.OthersDevices() {
			driver, rest, _ := strings.Cut(device, "/")
			if at := strings.LastIndex(rest, "/"); at >= 0 && b.mayReport(node, driver, rest[:at]) { // a pool may have some in its name
				use.AllocatedDevices.Insert(structured.MakeDeviceID(driver, rest[:at], rest[at+1:]))
			}
		}
	}
	for _, shares := range b.taken {
		use.addAll(shares)
	}
	return use.AllocatedState
}

// deviceSlices are all devices, with the taints that rules give them.
func deviceSlices(view *placement.View) []*resourcev1.ResourceSlice {
	all, rules := view.DeviceSlices.All(), view.DeviceTaints.All()
	for i, slice := range all {
		for _, rule := range rules {
			all[i] = tainted(all[i], slice, rule)
		}
	}
	return all
}

// tainted is a slice whose devices have the taint of a rule. so is the slice with what earlier rules have done, stored as it is in the view.
func tainted(so, stored *resourcev1.ResourceSlice, rule *resourcev1.DeviceTaintRule) *resourcev1.ResourceSlice {
	selects := func(wanted *string, has string) bool { return wanted == nil || *wanted == has }
	which := rule.Spec.DeviceSelector
	if which == nil || !selects(which.Driver, so.Spec.Driver) || !selects(which.Pool, so.Spec.Pool.Name) {
		return so
	}
	for i := range so.Spec.Devices {
		if selects(which.Device, so.Spec.Devices[i].Name) {
			if so == stored {
				so = stored.DeepCopy()
			}
			so.Spec.Devices[i].Taints = append(so.Spec.Devices[i].Taints, rule.Spec.Taint)
		}
	}
	return so
}

// deviceClasses are the view's, for the allocator.
type deviceClasses struct{ view *placement.View }

// List implements structured.DeviceClassLister.
func (d deviceClasses) List() ([]*resourcev1.DeviceClass, error) {
	return d.view.DeviceClasses.All(), nil
}

// Get implements structured.DeviceClassLister.
func (d deviceClasses) Get(name string) (*resourcev1.DeviceClass, error) {
	if class, ok := d.view.DeviceClasses.Get("", name); ok {
		return class, nil
	}
	return nil, apierrors.NewNotFound(resourcev1.Resource("deviceclasses"), name)
}

var _ structured.DeviceClassLister = deviceClasses{}

// claimedDevices are the devices of an allocation, for their nodes to see to it that no two claims have the same.
func claimedDevices(claim types.UID, shares map[placement.DevicePool][]placement.DeviceShare) []ClaimedDevice {
	var devices []ClaimedDevice
	for pool, some := range shares {
		for _, s := range some {
			devices = append(devices, ClaimedDevice{Claim: claim, Device: pool.Driver + "/" + pool.Pool + "/" + s.Device, Shared: s.Share != ""})
		}
	}
	slices.SortFunc(devices, func(a, b ClaimedDevice) int { return strings.Compare(a.Device, b.Device) })
	return devices
}
