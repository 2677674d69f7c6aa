package configure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/longhorn"
	"shoal/internal/warning"
	"shoal/peer/wire/setting"
	"shoal/placement/replvol"
)

// adoptedLabel marks the StorageClasses that the setting storage-classes has created. The setting has no record in the store, and peers of older
// versions provision the volumes of these classes too.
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
	_, adopted, err := longhornDriver(ctx, serving.Client.StorageV1())
	if adopted {
		names = append(names, longhorn.Class)
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ","), err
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
	storage := serving.Client.StorageV1()
	list, err := storage.StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	plan, err := planAdoption(list.Items, names)
	if err != nil {
		return err
	}
	if err := plan.apply(ctx, storage, progress); err != nil {
		return err
	}
	for _, note := range StorageClassNotes(plan.kept) {
		progress(warning.Failed.Linef("%s", note))
	}
	return nil
}

// adoption is the change to the classes that a new value of the setting needs. Volumes are not affected.
type adoption struct {
	missing, released []string
	kept              []storagev1.StorageClass
	// longhorn says that the classes with Longhorn's provisioner are adopted.
	longhorn bool
}

// planAdoption returns an error if a class that the setting cannot adopt has one of the names.
func planAdoption(classes []storagev1.StorageClass, names []string) (adoption, error) {
	plan := adoption{missing: slices.Clone(names), longhorn: slices.Contains(names, longhorn.Class)}
	for _, class := range classes {
		_, adopted := class.Labels[adoptedLabel]
		switch wanted := slices.Contains(names, class.Name); {
		case wanted && (adopted || class.Name == longhorn.Class && class.Provisioner == longhorn.Provisioner):
			plan.missing = slices.DeleteFunc(plan.missing, func(name string) bool { return name == class.Name })
			plan.kept = append(plan.kept, class)
			if class.Name == longhorn.Class && isUnreplicated(&class) {
				plan.longhorn = false
			}
		case adopted:
			plan.released = append(plan.released, class.Name)
		case wanted && class.Provisioner == localvolume.Provisioner:
			return plan, fmt.Errorf("the StorageClass %s provisions local volumes already: leave it out of the list", class.Name)
		case wanted && class.Provisioner == longhorn.Provisioner:
			return plan, fmt.Errorf("the StorageClass %s has Longhorn's provisioner: list longhorn instead, which adopts all such classes", class.Name)
		case wanted:
			return plan, fmt.Errorf("the StorageClass %s exists with the provisioner %s, which cannot be changed: delete the class first, also from "+
				"your manifests", class.Name, class.Provisioner)
		}
	}
	return plan, nil
}

func (plan adoption) apply(ctx context.Context, storage storageclient.StorageV1Interface, progress func(string)) error {
	err := adoptLonghorn(ctx, storage, plan.longhorn, progress)
	keepsLonghorns := slices.ContainsFunc(plan.kept, func(class storagev1.StorageClass) bool { return class.Provisioner == longhorn.Provisioner })
	if errors.Is(err, errLonghornInstalled) && !keepsLonghorns { // the listed classes work beside Longhorn
		progress(warning.Ignored.Linef("%s", err.Error()))
	} else if err != nil {
		return err
	}
	for _, name := range plan.missing {
		class := &storagev1.StorageClass{
			ObjectMeta:  metav1.ObjectMeta{Name: name, Labels: map[string]string{adoptedLabel: "true"}},
			Provisioner: localvolume.Provisioner, ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete),
			VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
		}
		result := "claims of the class " + name + " now get local volumes, also those that are pending"
		if strings.Contains(name, longhorn.Class) {
			class.Provisioner = replvol.Driver
			class.Parameters = map[string]string{"copies": longhorn.DefaultReplicas}
			class.AllowVolumeExpansion = new(true)
			result = nowReplicated(name, longhorn.DefaultReplicas)
		}
		if _, err := storage.StorageClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil {
			return err
		}
		progress(result)
	}
	for _, name := range plan.released {
		if err := storage.StorageClasses().Delete(ctx, name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return err
		}
		progress("the StorageClass " + name + " is deleted; its volumes keep their data")
	}
	return nil
}
