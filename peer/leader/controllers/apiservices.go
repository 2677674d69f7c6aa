package controllers

import (
	"context"
	"net/url"
	"sync"

	discoveryv1 "k8s.io/api/discovery/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	extensionsclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	extensionsinformers "k8s.io/apiextensions-apiserver/pkg/client/informers/externalversions"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-base/metrics/legacyregistry"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset"
	aggregatorinformers "k8s.io/kube-aggregator/pkg/client/informers/externalversions"
	"k8s.io/kube-aggregator/pkg/controllers/autoregister"
	availabilitymetrics "k8s.io/kube-aggregator/pkg/controllers/status/metrics"
	"k8s.io/kube-aggregator/pkg/controllers/status/remote"
	"k8s.io/kubernetes/pkg/controlplane/controller/crdregistration"
)

// apiServices registers the APIServices of the built-in groups, and checks the availability of aggregated API servers. Upstream does both in every
// API server. One instance is enough here, because peers serve their own groups without either.
func apiServices(_ context.Context, e *environment, _ string) (runner, error) {
	client, err := clientset.NewForConfig(e.API.Loopback())
	if err != nil {
		return nil, err
	}
	extensions, err := extensionsclient.NewForConfig(e.API.Loopback())
	if err != nil {
		return nil, err
	}
	all := aggregatorinformers.NewSharedInformerFactoryWithOptions(client, 0, aggregatorinformers.WithTransform(trim))
	definitions := extensionsinformers.NewSharedInformerFactoryWithOptions(extensions, 0, extensionsinformers.WithTransform(withoutSchemas))
	services := all.Apiregistration().V1().APIServices()
	writer := newAPIServiceWriter(client.ApiregistrationV1(), services.Lister(), e.informers.Core().V1().Nodes().Lister())

	registration := autoregister.NewAutoRegisterController(services, writer)
	for _, service := range e.API.APIServices() {
		registration.AddAPIServiceToSyncOnStart(service)
	}
	custom := crdregistration.NewCRDRegistrationController(definitions.Apiextensions().V1().CustomResourceDefinitions(), registration)
	aggregated, err := firstAggregated(services.Informer())
	if err != nil {
		return nil, err
	}
	e.informers.Core().V1().Services().Informer() // registers the informer, so that the factory starts it
	return func(ctx context.Context) {
		all.Start(ctx.Done())
		definitions.Start(ctx.Done())
		concurrently(
			func(ctx context.Context) {
				if !cache.WaitForCacheSync(ctx.Done(), definitions.Apiextensions().V1().CustomResourceDefinitions().Informer().HasSynced) {
					custom.Run(1, ctx.Done()) // both return at once, and shut down their queues
					registration.Run(workers, ctx.Done())
					return
				}
				// The initial sync must not be canceled, or WaitForInitialSync would block for ever. With a synced cache it always completes.
				passes, stop := context.WithCancel(context.WithoutCancel(ctx))
				var running sync.WaitGroup
				running.Go(func() { custom.Run(1, passes.Done()) })
				// Before the initial sync, the APIServices of custom resources would look obsolete.
				custom.WaitForInitialSync()
				registration.Run(workers, ctx.Done())
				stop()
				running.Wait()
			},
			func(ctx context.Context) {
				select {
				case <-aggregated:
					e.probe(ctx, all, writer)
				case <-ctx.Done():
				}
			},
		)(ctx)
		all.Shutdown()
		definitions.Shutdown()
	}, nil
}

// withoutSchemas drops the schemas, which are most of a CustomResourceDefinition.
func withoutSchemas(object any) (any, error) {
	if d, ok := object.(*apiextensionsv1.CustomResourceDefinition); ok {
		d.ManagedFields, d.Annotations = nil, nil
		for i := range d.Spec.Versions {
			d.Spec.Versions[i].Schema = nil
		}
	}
	return object, nil
}

// firstAggregated returns a channel that is closed when an APIService refers to a Service. Until then there is nothing to probe, and no need to watch
// all EndpointSlices.
func firstAggregated(informer cache.SharedIndexInformer) (<-chan struct{}, error) {
	found := make(chan struct{})
	var once sync.Once
	look := func(object any) {
		if service, ok := object.(*apiregistrationv1.APIService); ok && service.Spec.Service != nil {
			once.Do(func() { close(found) })
		}
	}
	_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: look, UpdateFunc: func(_, now any) { look(now) }})
	return found, err
}

// availability registers upstream's metrics once per process.
var availability = sync.OnceValue(func() *availabilitymetrics.Metrics {
	metrics := availabilitymetrics.New()
	_ = metrics.Register(legacyregistry.Register, legacyregistry.CustomRegister) // fails only for a duplicate name
	return metrics
})

// probe checks the aggregated API servers, and updates the Available condition of their APIServices.
func (e *environment) probe(ctx context.Context, all aggregatorinformers.SharedInformerFactory, writer *apiServiceWriter) {
	endpoints := informers.NewSharedInformerFactoryWithOptions(e.client, 0, informers.WithTransform(withoutAddresses))
	services := all.Apiregistration().V1().APIServices()
	c, err := remote.New(services, e.informers.Core().V1().Services(), endpoints.Discovery().V1().EndpointSlices(),
		writer, nil, e.API.ProxyCertificate, serviceResolver(e.API.ResolveService), availability())
	if err != nil {
		e.Logger.Error("the availability of aggregated API servers is not being checked", "error", err)
		return
	}
	endpoints.Start(ctx.Done())
	c.Run(workers, ctx.Done())
	endpoints.Shutdown()
	for _, object := range services.Informer().GetStore().List() {
		availability().ForgetAPIService(object.(*apiregistrationv1.APIService).Name) // the next leader exports the metric
	}
}

// withoutAddresses reduces an EndpointSlice to whether it has a ready endpoint.
func withoutAddresses(object any) (any, error) {
	if slice, ok := object.(*discoveryv1.EndpointSlice); ok {
		slice.ManagedFields, slice.Annotations = nil, nil
		var ready []discoveryv1.Endpoint
		for _, endpoint := range slice.Endpoints {
			if endpoint.Conditions.Ready == nil || *endpoint.Conditions.Ready {
				ready = []discoveryv1.Endpoint{{}}
				break
			}
		}
		slice.Endpoints = ready
	}
	return object, nil
}

// serviceResolver returns the URL of a Service's port.
type serviceResolver func(namespace, name string, port int32) (*url.URL, error)

// ResolveEndpoint implements remote.ServiceResolver.
func (r serviceResolver) ResolveEndpoint(namespace, name string, port int32) (*url.URL, error) {
	return r(namespace, name, port)
}
