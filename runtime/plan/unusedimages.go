package plan

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
)

// UnusedImages returns the images that no pod references or runs, the largest first.
func UnusedImages(images []engine.Image, pods []*corev1.Pod) []engine.Image {
	used := map[string]bool{}
	for _, pod := range pods {
		for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
			for i := range list {
				used[list[i].Image] = true
			}
		}
		for i := range pod.Spec.EphemeralContainers {
			used[pod.Spec.EphemeralContainers[i].Image] = true
		}
		for _, list := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses,
			pod.Status.EphemeralContainerStatuses} {
			for i := range list {
				used[list[i].Image], used[list[i].ImageID] = true, true
			}
		}
		for i := range pod.Spec.Volumes {
			if image := pod.Spec.Volumes[i].Image; image != nil {
				used[image.Reference] = true
			}
		}
	}
	var unused []engine.Image
	for _, image := range images {
		names := append(slices.Concat(image.Names, image.Digests), image.ID)
		if !slices.ContainsFunc(names, func(name string) bool { return isReferenced(used, name) }) {
			unused = append(unused, image)
		}
	}
	slices.SortFunc(unused, func(a, b engine.Image) int { return cmp.Or(cmp.Compare(b.Size, a.Size), cmp.Compare(a.ID, b.ID)) })
	return unused
}

// isReferenced reports whether used has a full image name or one of its short forms, such as nginx for docker.io/library/nginx:latest.
func isReferenced(used map[string]bool, name string) bool {
	short := strings.TrimPrefix(name, "docker.io/")
	for _, form := range []string{name, short, strings.TrimPrefix(short, "library/")} {
		if used[form] || used[strings.TrimSuffix(form, ":latest")] {
			return true
		}
	}
	return false
}
