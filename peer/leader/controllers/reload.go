package controllers

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/record"

	"shoal/peer/leader/reloader"
)

// reloadConfig rolls workloads whose ConfigMaps or Secrets have changed. Upstream has no role for it, so it uses the privileged client.
func reloadConfig(_ context.Context, e *environment, name string) (runner, error) {
	if e.Reload == nil {
		return func(context.Context) {}, nil
	}
	c, err := reloader.New(e.client, e.informers, e.Reload)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) {
		broadcaster := record.NewBroadcaster(record.WithContext(ctx))
		defer broadcaster.Shutdown()
		broadcaster.StartRecordingToSink(&typedcorev1.EventSinkImpl{Interface: e.client.CoreV1().Events("")})
		c.Run(ctx, broadcaster.NewRecorder(scheme.Scheme, corev1.EventSource{Component: name}))
	}, nil
}
