package controllers

import (
	"context"
	"time"

	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/volume/ephemeral"
	"k8s.io/kubernetes/pkg/controller/volume/persistentvolume"
	"k8s.io/kubernetes/pkg/controller/volume/vacprotection"
)

// volumeResync is the binder's resync period, kube-controller-manager's default.
const volumeResync = 15 * time.Second

// volumeBinder binds claims to volumes, and maintains the phases of both. Provisioners, including the peers' own, create and delete the volumes.
func volumeBinder(ctx context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	core := e.informers.Core().V1()
	c, err := persistentvolume.NewController(ctx, persistentvolume.ControllerParameters{
		KubeClient: client, SyncPeriod: volumeResync, EnableDynamicProvisioning: true,
		VolumeInformer: core.PersistentVolumes(), ClaimInformer: core.PersistentVolumeClaims(), PodInformer: core.Pods(), NodeInformer: core.Nodes(),
		ClassInformer: e.informers.Storage().V1().StorageClasses(),
	})
	if err != nil {
		return nil, err
	}
	return c.Run, nil
}

// ephemeralClaims creates the claims of generic ephemeral volumes.
func ephemeralClaims(ctx context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	c, err := ephemeral.NewController(ctx, client, e.informers.Core().V1().Pods(), e.informers.Core().V1().PersistentVolumeClaims())
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) { c.Run(ctx, workers) }, nil
}

// attributesClassProtection blocks the deletion of a VolumeAttributesClass that a claim or a volume uses.
func attributesClassProtection(ctx context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	core := e.informers.Core().V1()
	c, err := vacprotection.NewVACProtectionController(klog.FromContext(ctx), client, core.PersistentVolumeClaims(), core.PersistentVolumes(),
		e.informers.Storage().V1().VolumeAttributesClasses())
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) { c.Run(ctx, 1) }, nil
}
