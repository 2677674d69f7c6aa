package controllers

import (
	"context"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/volume/attachdetach"
	"k8s.io/kubernetes/pkg/volume"
	"k8s.io/kubernetes/pkg/volume/csi"

	"shoal/internal/background"
)

// attachmentSync is how often attachments are compared with the nodes' status. It is kube-controller-manager's default.
const attachmentSync = time.Minute

// attachments runs upstream's attach/detach controller for CSI volumes. That controller polls ten times a second, so it starts only when a node has a
// CSI driver.
func attachments(_ context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	storage := e.informers.Storage().V1()
	drivers := make(chan struct{}, 1)
	look := func(object any) {
		if node, ok := object.(*storagev1.CSINode); ok && len(node.Spec.Drivers) > 0 {
			select {
			case drivers <- struct{}{}:
			default:
			}
		}
	}
	_, err = storage.CSINodes().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: look, UpdateFunc: func(_, now any) { look(now) }})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) {
		select {
		case <-ctx.Done():
			return
		case <-drivers:
		}
		core := e.informers.Core().V1()
		c, err := attachdetach.NewAttachDetachController(ctx, client, core.Pods(), core.Nodes(), core.PersistentVolumeClaims(), core.PersistentVolumes(),
			storage.CSINodes(), storage.CSIDrivers(), storage.VolumeAttachments(), csi.ProbeVolumePlugins(), noPlugins{}, false, attachmentSync, false,
			attachdetach.DefaultTimerConfig)
		if err != nil {
			klog.FromContext(ctx).Error(err, "volumes of CSI drivers are not attached")
			return
		}
		e.informers.StartWithContext(ctx) // starts the informers that this controller has added
		ctx, needless := background.New(ctx)
		defer needless.Stop()
		needless.Go(func() {
			e.informers.WaitForCacheSync(ctx.Done())
			wait.UntilWithContext(ctx, func(ctx context.Context) { e.deleteObsolete(ctx, client) }, attachmentSync)
		})
		c.Run(ctx)
	}, nil
}

// noPlugins is a prober that finds no flexVolume plugins.
type noPlugins struct{}

// Init implements volume.DynamicPluginProber.
func (noPlugins) Init() error { return nil }

// Probe implements volume.DynamicPluginProber.
func (noPlugins) Probe() ([]volume.ProbeEvent, error) { return nil, nil }
