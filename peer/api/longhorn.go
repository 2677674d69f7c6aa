package api

import (
	"context"
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	apiwarning "k8s.io/apiserver/pkg/warning"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubernetes/pkg/apis/storage"

	"shoal/internal/rules/longhorn"
	"shoal/internal/warning"
)

// longhornClassesName is the name of the admission plugin.
const longhornClassesName = "LonghornClasses"

// longhornClasses labels each class with Longhorn's provisioner while the setting storage-classes adopts Longhorn. It refuses a new class that could
// provision no volume. An existing class stays updatable, because its parameters are immutable.
type longhornClasses struct {
	*admission.Handler
	client kubernetes.Interface
}

func newLonghornClasses() *longhornClasses {
	return &longhornClasses{Handler: admission.NewHandler(admission.Create, admission.Update)}
}

// SetExternalKubeClientSet implements initializer.WantsExternalKubeClientSet.
func (l *longhornClasses) SetExternalKubeClientSet(client kubernetes.Interface) { l.client = client }

// ValidateInitialization implements admission.InitializationValidator.
func (l *longhornClasses) ValidateInitialization() error {
	if l.client == nil {
		return errors.New(longhornClassesName + " has no client")
	}
	return nil
}

// Admit implements admission.MutationInterface.
func (l *longhornClasses) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	class, isClass := a.GetObject().(*storage.StorageClass)
	if !isClass || class.Provisioner != longhorn.Provisioner {
		return nil
	}
	driver, err := l.client.StorageV1().CSIDrivers().Get(ctx, longhorn.Provisioner, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	if err != nil || !metav1.HasLabel(driver.ObjectMeta, longhorn.Label) {
		delete(class.Labels, longhorn.Label) // as in a class that was exported from another cluster
		return nil
	}
	metav1.SetMetaDataLabel(&class.ObjectMeta, longhorn.Label, "true")
	if a.GetOperation() != admission.Create {
		return nil
	}
	_, warnings, err := longhorn.Translate(class.Parameters)
	if err != nil {
		return admission.NewForbidden(a, err)
	}
	for _, text := range warnings {
		apiwarning.AddWarning(ctx, "", warning.Relayed.Textf("StorageClass %s: %s", class.Name, text))
	}
	return nil
}
