package configure

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"

	"shoal/internal/rules/localvolume"
	"shoal/peer/state/setting"
)

// adoptedLabel marks the StorageClasses of the setting storage-classes. These objects are the setting's only state, so peers of older versions
// provision their volumes too.
const adoptedLabel = "shoal.io/adopted"

func (s Service) storageClasses(ctx context.Context) (string, error) {
	serving, err := s.Serving()
	if err != nil {
		return notKnown, nil
	}
	list, err := serving.Client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{LabelSelector: adoptedLabel})
	if err != nil {
		return "", err
	}
	var names []string
	for _, class := range list.Items {
		names = append(names, class.Name)
	}
	return strings.Join(names, ","), nil
}

func (s Service) setStorageClasses(ctx context.Context, value string, progress func(string)) error {
	names, valid := setting.ParseClasses(value)
	if !valid {
		return fmt.Errorf("%s must be names of classes such as local-path, or off, not %q", setting.StorageClasses.Name, value)
	}
	serving, err := s.Serving()
	if err != nil {
		return err
	}
	return adoptStorageClasses(ctx, serving.Client.StorageV1().StorageClasses(), names, progress)
}

// adoptStorageClasses creates a class of local volumes for each name, and deletes the other classes that it created. Volumes are not affected. It
// changes nothing if another class has one of the names.
func adoptStorageClasses(ctx context.Context, classes storageclient.StorageClassInterface, names []string, progress func(string)) error {
	list, err := classes.List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	missing := slices.Clone(names)
	var released []string
	for _, class := range list.Items {
		_, adopted := class.Labels[adoptedLabel]
		switch wanted := slices.Contains(names, class.Name); {
		case adopted && wanted:
			missing = slices.DeleteFunc(missing, func(name string) bool { return name == class.Name })
		case adopted:
			released = append(released, class.Name)
		case wanted && class.Provisioner == localvolume.Provisioner:
			return fmt.Errorf("the StorageClass %s provisions local volumes already: leave it out of the list", class.Name)
		case wanted:
			return fmt.Errorf("the StorageClass %s exists with the provisioner %s, which cannot be changed: delete the class first, also from "+
				"your manifests", class.Name, class.Provisioner)
		}
	}
	for _, name := range missing {
		_, err := classes.Create(ctx, &storagev1.StorageClass{
			ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{adoptedLabel: "true"}},
			Provisioner: localvolume.Provisioner, ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete),
			VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
		}, metav1.CreateOptions{})
		if err != nil {
			return err
		}
		progress("claims of the class " + name + " now get local volumes, also those that are pending")
	}
	for _, name := range released {
		if err := classes.Delete(ctx, name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return err
		}
		progress("the StorageClass " + name + " is deleted; its volumes keep their data")
	}
	return nil
}
