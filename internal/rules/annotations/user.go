package annotations

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// UserOf returns "USER[:GROUP]" for one of a pod's containers, or "" if [User] names none.
func UserOf(pod *corev1.Pod, container string) (string, error) {
	users, err := Users(pod.Annotations)
	if err != nil {
		return "", err
	}
	if user, named := users[container]; named || !hasContainer(pod.Spec.Containers, container) {
		return user, nil
	}
	return users[""], nil
}

func hasContainer(containers []corev1.Container, name string) bool {
	return slices.ContainsFunc(containers, func(c corev1.Container) bool { return c.Name == name })
}

// CheckUser says, one problem a line, what is wrong with [User].
func CheckUser(object runtime.Object) error {
	w, ok := workloadOf(object)
	if !ok {
		return nil
	}
	users, err := Users(w.pod.Annotations)
	errs := []error{err}
	for _, name := range slices.Sorted(maps.Keys(users)) {
		if name != "" && !hasContainer(w.spec.Containers, name) && !hasContainer(w.spec.InitContainers, name) {
			errs = append(errs, fmt.Errorf("%s: the pod has no container %q", User, name))
		}
	}
	return errors.Join(append(errs, w.misplaced(User))...)
}
