package helm

import (
	"context"

	"helm.sh/helm/v4/pkg/kube"
	releasev1 "helm.sh/helm/v4/pkg/release/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/client-go/kubernetes"

	"shoal/peer/apps/autodeploy"
)

// sparing is Helm's client, but it deletes no object that holds data. Nobody confirms an upgrade or an uninstallation that a file has caused.
type sparing struct {
	*kube.Client
	// ctx is the job's: Helm's interface passes none.
	ctx context.Context
	api kubernetes.Interface
}

// Update implements kube.Interface. It deletes the originals that are no targets.
func (s sparing) Update(originals, targets kube.ResourceList, options ...kube.ClientUpdateOption) (*kube.Result, error) {
	spared, err := s.spare(originals.Difference(targets))
	if err != nil {
		return &kube.Result{}, err
	}
	return s.Client.Update(originals.Difference(spared), targets, options...)
}

// Delete implements kube.Interface.
func (s sparing) Delete(resources kube.ResourceList, policy metav1.DeletionPropagation) (*kube.Result, []error) {
	spared, err := s.spare(resources)
	if err != nil {
		return nil, []error{err}
	}
	if resources = resources.Difference(spared); len(resources) == 0 { // Helm takes an empty list for an error
		return &kube.Result{}, nil
	}
	return s.Client.Delete(resources, policy)
}

// spare returns the resources that must stay. A hook is none of them: it has to go before it can run again.
func (s sparing) spare(resources kube.ResourceList) (spared kube.ResourceList, err error) {
	for _, info := range resources {
		object, err := resource.NewHelper(info.Client, info.Mapping).Get(info.Namespace, info.Name)
		if apierrors.IsNotFound(err) {
			continue
		} else if err != nil {
			return nil, err
		}
		live := object.(*unstructured.Unstructured) // Helm builds no typed objects
		if live.GetAnnotations()[releasev1.HookAnnotation] != "" {
			continue
		}
		if stays, err := autodeploy.Spare(s.ctx, s.api, live); err != nil {
			return nil, err
		} else if stays {
			spared.Append(info)
		}
	}
	return spared, nil
}
