package release

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"shoal/internal/bytesize"
	"shoal/internal/rules/delivery"
	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/reclaim"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/placement/replvol"
	"shoal/runtime/filesync"
)

// checkSpace is a part of the plan. It refuses the sizes of replicated volumes that do not fit their nodes, and warns of deliveries to any
// full volume.
func (s *session) checkSpace(ctx context.Context, d *draft) error {
	var free freeSpace
	var problems manifest.Problems
	for _, o := range d.Objects {
		var claim corev1.PersistentVolumeClaim
		if s.Volume == nil || o.Kind() != manifest.Claim || runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &claim) != nil {
			continue
		}
		live, err := s.claimNamed(ctx, claim.Name)
		if err != nil {
			return err
		}
		pv := s.boundVolume(ctx, live)
		volume, size := s.replicatedVolumeOf(pv), claim.Spec.Resources.Requests.Storage().Value()
		grows := volume != nil && size > live.Spec.Resources.Requests.Storage().Value()
		if pv != nil && !grows {
			if text := s.deliveryWarning(ctx, pv, deliverySize(live, &claim)); text != "" {
				s.warn(warning.Unavailable, "%s %s", o.Ref(), text)
			}
		}
		if d.reverting || !grows && (live != nil || !s.isReplicatedComposeClaim(ctx, &claim)) {
			continue
		}
		if free == nil {
			free = s.freeSpace(ctx)
		}
		if err := free.take(volume, size); err != nil {
			problems = append(problems, manifest.Problem{Ref: o.Ref(), Err: err})
		}
	}
	if len(problems) > 0 {
		return problems
	}
	return nil
}

// boundVolume returns nil for a claim without a volume. It reads the meta shard, without which a release must still work.
func (s *session) boundVolume(ctx context.Context, claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	if claim == nil || claim.Status.Phase != corev1.ClaimBound {
		return nil
	}
	pv, err := s.own.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{ResourceVersion: "0"})
	if err != nil {
		return nil
	}
	return pv
}

// replicatedVolumeOf returns nil for any other volume.
func (s *session) replicatedVolumeOf(pv *corev1.PersistentVolume) *replvol.Record {
	if pv == nil || pv.Spec.CSI == nil || pv.Spec.CSI.Driver != replvol.Driver {
		return nil
	}
	return s.Volume(pv.Spec.CSI.VolumeHandle)
}

// isReplicatedComposeClaim leaves out the claims of manifests, which may be meant for an existing volume or for a later node.
func (s *session) isReplicatedComposeClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim) bool {
	if claim.Annotations[releaseapi.ClaimSourceAnnotation] == "" {
		return false
	}
	class, err := s.own.StorageV1().StorageClasses().Get(ctx, ptr.Deref(claim.Spec.StorageClassName, ""), metav1.GetOptions{ResourceVersion: "0"})
	return err == nil && replvol.Provisions(class)
}

// freeSpace has the bytes that nodes offer for replicas, by name. A node that has made no offer is missing.
type freeSpace map[string]int64

func (s *session) freeSpace(ctx context.Context) freeSpace {
	free := freeSpace{}
	nodes, err := s.own.CoreV1().Nodes().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	for i := 0; err == nil && i < len(nodes.Items); i++ {
		if offer := replvol.OfferOf(&nodes.Items[i]); offer.Lacks == "" {
			free[nodes.Items[i].Name] = offer.Room
		}
	}
	return free
}

// take subtracts what a volume needs to reach a size. A new volume is nil, and needs one node that could hold it.
func (f freeSpace) take(volume *replvol.Record, size int64) error {
	if volume == nil {
		if offers := slices.Collect(maps.Values(f)); len(offers) > 0 && slices.Max(offers) < size {
			return fmt.Errorf("the size %s does not fit: no node has more than %s free", bytesize.Format(size), bytesize.Format(slices.Max(offers)))
		}
		return nil
	}
	for _, m := range volume.Members {
		free, known := f[m.Node]
		if !known || !m.Usable() || size <= volume.Size {
			continue
		}
		if free < size-volume.Size {
			return fmt.Errorf("the size %s does not fit: on node %s, the volume can grow to %s", bytesize.Format(size), m.Node,
				bytesize.Format(volume.Size+free))
		}
		f[m.Node] -= size - volume.Size
	}
	return nil
}

// deliverySize returns the bytes of a claim's next deliveries and of what they displace. Only the node knows which files differ, so it assumes
// that all do.
func deliverySize(live, next *corev1.PersistentVolumeClaim) (bytes int64) {
	last := delivery.ReadLedger(live.Annotations)
	for path, d := range delivery.ReadLedger(next.Annotations) {
		if d.Order > last[path].Order {
			bytes += max(d.Size, 1) + cmp.Or(last[path].Size, d.Size)
		}
	}
	return bytes
}

// measureTimeout bounds how long an unreachable node delays a plan.
const measureTimeout = time.Second

// deliveryWarning returns "" if a volume has so many bytes free, or cannot be measured.
func (s *session) deliveryWarning(ctx context.Context, pv *corev1.PersistentVolume, bytes int64) string {
	const risk = "the new files may not fit, and those that they overwrite or delete may not be kept"
	switch volume := s.replicatedVolumeOf(pv); {
	case bytes == 0:
	case volume != nil:
		usage := volume.Usage
		free := usage.Capacity / 100 * int64(100-usage.Percent()) // a usage is recorded again only when its percentage changes
		if usage.Capacity > 0 && (bytes > free || usage.InodePercent >= 100) {
			return fmt.Sprintf("is %d%% full: %s; raise its size first", max(usage.Percent(), usage.InodePercent), risk)
		}
	case localvolume.Is(pv) && s.VolumeDisk != nil:
		ctx, cancel := context.WithTimeout(ctx, measureTimeout)
		defer cancel()
		node := reclaim.NodeOf(pv)
		if disk, err := s.VolumeDisk(ctx, node, pv.Name); err == nil && bytes > filesync.Free(disk) {
			return fmt.Sprintf("has %s free on node %s: %s; free space there first", bytesize.Format(filesync.Free(disk)), node, risk)
		}
	}
	return ""
}
