package controllers

import (
	"context"

	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/devicetainteviction"
	"k8s.io/kubernetes/pkg/controller/resourceclaim"
)

// deviceClaims creates ResourceClaims from their templates, and deallocates those whose pods have terminated.
func deviceClaims(ctx context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	resource := e.informers.Resource().V1()
	c, err := resourceclaim.NewController(klog.FromContext(ctx), client, e.informers.Core().V1().Pods(), e.informers.Scheduling().V1beta1().PodGroups(),
		resource.ResourceClaims(), resource.ResourceClaimTemplates())
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) { c.Run(ctx, workers) }, nil
}

// deviceTaints evicts pods whose devices have a NoExecute taint.
func deviceTaints(_ context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	resource := e.informers.Resource().V1()
	c := devicetainteviction.New(client, e.informers.Core().V1().Pods(), resource.ResourceClaims(), resource.ResourceSlices(), resource.DeviceTaintRules(),
		resource.DeviceClasses(), name)
	return func(ctx context.Context) {
		if err := c.Run(ctx, workers); err != nil && ctx.Err() == nil {
			e.Logger.Error("pods are not evicted from tainted devices any more", "error", err)
		}
	}, nil
}
