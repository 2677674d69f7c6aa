package whatif

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
)

// Node-local state, which sim/model does not simulate: temporary volumes and container images.

// localData describes the volumes that are deleted with a pod. It is "" if the pod has none.
func localData(pod *corev1.Pod) string {
	var volumes []string
	for _, v := range pod.Spec.Volumes {
		if v.EmptyDir != nil {
			volumes = append(volumes, "emptyDir volume "+v.Name)
		} else if v.Ephemeral != nil {
			volumes = append(volumes, "ephemeral volume "+v.Name)
		}
	}
	switch len(volumes) {
	case 0:
		return ""
	case 1:
		return volumes[0] + " is deleted"
	}
	return strings.Join(volumes, ", ") + " are deleted"
}

// maxListedImages is the number of images in a node's status. A node with that many may have more.
const maxListedImages = 50

// hasImage reports whether a node's status lists an image.
func hasImage(node *corev1.Node, image string) bool {
	normalized := image
	if named, err := reference.ParseDockerRef(image); err == nil {
		normalized = named.String()
	}
	return slices.ContainsFunc(node.Status.Images, func(listed corev1.ContainerImage) bool {
		return slices.Contains(listed.Names, image) || slices.Contains(listed.Names, normalized)
	})
}

// missingImage explains why a pod cannot start on a node: it may not pull an image that the node lacks. It returns "" unless that is certain.
func (c *cluster) missingImage(pod *corev1.Pod, nodeName string) string {
	node := c.nodes[nodeName]
	if node == nil || len(node.Status.Images) >= maxListedImages {
		return ""
	}
	for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if container.ImagePullPolicy == corev1.PullNever && !hasImage(node, container.Image) {
			return fmt.Sprintf("ErrImageNeverPull: %s lacks the image %s; import it there with peer image import", nodeName, container.Image)
		}
	}
	return ""
}

// imageWarning explains why a rescheduled pod may fail to get its image. The real scheduler may choose another node than the simulation, and a node's
// status does not distinguish an imported image from a pulled one.
func (w *observer) imageWarning(pod *corev1.Pod, from string) string {
	for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		var have, lack []string
		for _, name := range slices.Sorted(maps.Keys(w.nodes)) {
			switch node := w.nodes[name]; {
			case slices.Contains(w.targets, name) || len(node.Status.Allocatable) == 0 || node.Spec.Unschedulable:
			case hasImage(node, container.Image):
				have = append(have, name)
			default:
				lack = append(lack, name)
			}
		}
		switch policy := container.ImagePullPolicy; {
		case policy == corev1.PullNever && len(lack) > 0:
			return fmt.Sprintf("imagePullPolicy is Never, and the image %s is not listed on %s", container.Image, strings.Join(lack, ", "))
		case policy == corev1.PullIfNotPresent && len(have) == 0 && w.nodes[from] != nil && hasImage(w.nodes[from], container.Image):
			return fmt.Sprintf("only %s has the image %s; if it was imported and is in no registry, the pull fails", from, container.Image)
		}
	}
	return ""
}
