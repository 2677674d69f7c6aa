package configure

import (
	"context"
	"errors"
	"fmt"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/longhorn"
	"shoal/internal/warning"
	"shoal/peer/health/problems"
)

var errLonghornInstalled = errors.New("the classes of Longhorn are not adopted, because its own CSIDriver exists: uninstall Longhorn first")

// The adoption of Longhorn's provisioner is recorded as a CSIDriver object of that name. Unlike a class, that object stays when a GitOps tool
// re-creates the class to change a parameter.

// longhornDriver reports whether the CSIDriver exists, and whether it records the adoption. Otherwise Longhorn itself has created it.
func longhornDriver(ctx context.Context, storage storageclient.StorageV1Interface) (exists, adopted bool, err error) {
	driver, err := storage.CSIDrivers().Get(ctx, longhorn.Provisioner, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, false, nil
	}
	if err != nil {
		return false, false, err
	}
	return true, metav1.HasLabel(driver.ObjectMeta, longhorn.Label), nil
}

// adoptLonghorn starts or ends the adoption, and updates the label of the existing classes. The API server labels later classes.
func adoptLonghorn(ctx context.Context, storage storageclient.StorageV1Interface, adopt bool, progress func(string)) error {
	exists, adopted, err := longhornDriver(ctx, storage)
	switch {
	case err != nil:
	case adopt && exists && !adopted:
		err = errLonghornInstalled
	case adopt && !exists:
		driver := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: longhorn.Provisioner, Labels: map[string]string{longhorn.Label: "true"}}}
		_, err = storage.CSIDrivers().Create(ctx, driver, metav1.CreateOptions{})
	case !adopt && adopted:
		err = storage.CSIDrivers().Delete(ctx, longhorn.Provisioner, metav1.DeleteOptions{})
	}
	if err != nil {
		return err
	}
	list, err := storage.StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	label := "null"
	if adopt {
		label = `"true"`
	}
	patch := fmt.Appendf(nil, `{"metadata":{"labels":{%q:%s}}}`, longhorn.Label, label)
	for _, class := range list.Items {
		if class.Provisioner != longhorn.Provisioner || longhorn.IsAdopted(&class) == adopt {
			continue
		}
		if _, err := storage.StorageClasses().Patch(ctx, class.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return err
		}
		if adopt {
			reportLonghornClass(&class, progress)
		} else {
			progress("the StorageClass " + class.Name + " provisions no more volumes; its volumes keep their data")
		}
	}
	return nil
}

func reportLonghornClass(class *storagev1.StorageClass, progress func(string)) {
	parameters, warnings, err := longhorn.Translate(class.Parameters)
	if err != nil {
		progress(warning.Unavailable.Linef("claims of the class %s get no volumes: %v", class.Name, err))
		return
	}
	progress(nowReplicated(class.Name, parameters["copies"]))
	for _, text := range warnings {
		progress(warning.Relayed.Linef("StorageClass %s: %s", class.Name, text))
	}
}

func nowReplicated(class, replicas string) string {
	return "claims of the class " + class + " now get replicated volumes (replicas: " + replicas + "), also those that are pending"
}

// isUnreplicated recognizes a class with Longhorn's name that was adopted for local volumes. It stays local, because its users may rely on that.
func isUnreplicated(class *storagev1.StorageClass) bool {
	return metav1.HasLabel(class.ObjectMeta, adoptedLabel) && class.Provisioner == localvolume.Provisioner &&
		strings.Contains(class.Name, longhorn.Class)
}

// StorageClassNotes returns a note of `peer status` for each adopted class that has Longhorn's name and is not replicated.
func StorageClassNotes(classes []storagev1.StorageClass) (notes []string) {
	for _, class := range classes {
		if isUnreplicated(&class) {
			notes = append(notes, problems.UnreplicatedClass.Say(class.Name, class.Name))
		}
	}
	return notes
}
