package controllers

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/tools/cache"
	"k8s.io/controller-manager/pkg/informerfactory"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kubernetes/pkg/controller/garbagecollector"
	"k8s.io/kubernetes/pkg/registry/core/rangeallocation"

	"shoal/internal/informing"
	"shoal/peer/leader/reloader"
)

const (
	// discoveryPeriod is how often new kinds are looked for.
	discoveryPeriod = 30 * time.Second
	// workers is how many objects of one kind a controller works on at once, as kube-controller-manager's default.
	workers = 5
)

// EndedPods is how many ended pods are kept if nobody says, kube-controller-manager's default.
const EndedPods = 12500

// Accounts are the service accounts in kube-system as which the controllers act, each with the rights that it needs.
func Accounts() []string {
	names := make([]string, 0, len(standing))
	for _, c := range standing {
		names = append(names, c.name)
	}
	return names
}

// API is the server that the controllers run beside.
type API interface {
	// Loopback configures a client with all rights; informers use it.
	Loopback() *rest.Config
	// LoopbackAs configures a client for a user; each controller is a service account with only its own rights.
	LoopbackAs(name string, groups ...string) *rest.Config
	// ProvidePods gives a factory its informer of pods.
	ProvidePods(factory informers.SharedInformerFactory)
	// SourceMetadata makes of a client one that reads the metadata of custom resources at less expense.
	SourceMetadata(client metadata.Interface) metadata.Interface
	// NodePorts is the record of node ports in use, for its repair.
	NodePorts() rangeallocation.RangeRegistry
	// APIServices are those of the groups that the peers serve themselves.
	APIServices() []*apiregistrationv1.APIService
	// ResolveService finds the URL of a Service's port.
	ResolveService(namespace, name string, port int32) (*url.URL, error)
	// ProxyCertificate is the client certificate, with its key, in PEM, by which the servers behind APIServices know the API.
	ProxyCertificate() (certificate, key []byte)
}

// Config is what the controllers need of their peer.
type Config struct {
	API API

	// RootCA is the PEM bundle that pods verify the API with.
	RootCA []byte
	// ServiceAccountKey signs tokens that are kept in Secrets.
	ServiceAccountKey crypto.Signer
	// SigningCA signs approved certificate requests, with SigningKey.
	SigningCA  *x509.Certificate
	SigningKey crypto.Signer

	// Guest makes a controller of the peer's own that shares the informers, before they are started. definitions is that of the custom resources'.
	Guest func(shared informers.SharedInformerFactory, definitions cache.SharedIndexInformer) (run func(context.Context), err error)

	// Reload are the settings of the controller that rolls pods for changed ConfigMaps and Secrets. Without them it does not run.
	Reload reloader.Settings

	// EndedPods is how many ended pods are kept; the oldest of more are deleted. 0 is the constant of that name.
	EndedPods int

	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

func (c *Config) complete() error {
	switch {
	case c.API == nil:
		return errors.New("controllers: no API")
	case len(c.RootCA) == 0:
		return errors.New("controllers: no root CA")
	case c.ServiceAccountKey == nil:
		return errors.New("controllers: no key for service-account tokens")
	case c.SigningCA == nil || c.SigningKey == nil:
		return errors.New("controllers: no CA for certificate requests")
	}
	if c.EndedPods == 0 {
		c.EndedPods = EndedPods
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return nil
}

// environment is what the controllers share while they run.
type environment struct {
	Config
	client    kubernetes.Interface
	informers informers.SharedInformerFactory
	any       informerfactory.InformerFactory // any kind, by its metadata
	metadata  metadata.Interface
	tokens    informers.SharedInformerFactory // Secrets that hold tokens, and nothing else
	mapper    *restmapper.DeferredDiscoveryRESTMapper
	graph     *garbagecollector.GraphBuilder // of the garbage collector
	started   chan struct{}                  // closed when the informers run
}

// runner does a controller's work until its context ends, and returns only when nothing of it runs any more.
type runner func(context.Context)

// build makes a controller. name is that of its service account in kube-system.
type build func(ctx context.Context, e *environment, name string) (runner, error)

// Run runs the controllers until ctx ends, and returns when all have stopped.
func Run(ctx context.Context, config Config) error {
	if err := config.complete(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	e, anyKind, err := newEnvironment(config)
	if err != nil {
		return fmt.Errorf("controllers: %w", err)
	}
	var running sync.WaitGroup
	runners := make([]runner, 0, len(standing))
	for _, c := range standing {
		r, err := c.build(ctx, e, c.name)
		if err != nil {
			return fmt.Errorf("controllers: %s: %w", c.name, err)
		}
		runners = append(runners, r)
	}
	if config.Guest != nil {
		run, err := config.Guest(e.informers, anyKind.ForResource(apiextensionsv1.SchemeGroupVersion.WithResource("customresourcedefinitions")).Informer())
		if err != nil {
			return fmt.Errorf("controllers: %w", err)
		}
		runners = append(runners, run)
	}

	running.Go(func() { wait.UntilWithContext(ctx, func(context.Context) { e.mapper.Reset() }, discoveryPeriod) })
	e.informers.StartWithContext(ctx)
	e.tokens.StartWithContext(ctx)
	anyKind.StartWithContext(ctx)
	close(e.started)
	for _, run := range runners {
		running.Go(func() { run(ctx) })
	}
	config.Logger.Debug("controllers run", "count", len(runners))

	running.Wait()
	e.informers.Shutdown()
	e.tokens.Shutdown()
	anyKind.Shutdown()
	return nil
}

func newEnvironment(config Config) (*environment, informing.Metadata, error) {
	e := &environment{Config: config, started: make(chan struct{})}
	var err error
	if e.client, err = kubernetes.NewForConfig(config.API.Loopback()); err != nil {
		return nil, informing.Metadata{}, err
	}
	if e.metadata, err = e.metadataOf(config.API.Loopback()); err != nil {
		return nil, informing.Metadata{}, err
	}
	e.informers = informing.Typed{
		SharedInformerFactory: informers.NewSharedInformerFactoryWithOptions(e.client, 0, informers.WithTransform(trim)),
	}
	config.API.ProvidePods(e.informers)
	e.tokens = informers.NewSharedInformerFactoryWithOptions(e.client, 0, informers.WithTransform(trim),
		informers.WithTweakListOptions(func(o *metav1.ListOptions) {
			o.FieldSelector = fields.OneTermEqualSelector("type", "kubernetes.io/service-account-token").String()
		}))
	anyKind := informing.Metadata{
		SharedInformerFactory: metadatainformer.NewSharedInformerFactoryWithOptions(e.metadata, 0, metadatainformer.WithTransform(trim)),
	}
	e.any = informerfactory.NewInformerFactory(e.informers, anyKind)
	e.mapper = restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(e.client.Discovery()))
	return e, anyKind, nil
}

// trim drops what no controller looks at.
func trim(object any) (any, error) {
	if accessor, err := meta.Accessor(object); err == nil {
		accessor.SetManagedFields(nil)
	}
	if pod, ok := object.(*corev1.Pod); ok {
		trimPod(pod)
	}
	return object, nil
}

// trimPod drops of pods, which are most of a cluster's objects, what only those read who place or run them. Affinity stays: quotas have a
// scope for it. No controller here writes a pod that it has from an informer.
func trimPod(pod *corev1.Pod) {
	pod.Annotations = nil
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			c := &containers[i]
			c.Command, c.Args, c.Env, c.VolumeMounts = nil, nil, nil, nil
			c.LivenessProbe, c.ReadinessProbe, c.StartupProbe, c.Lifecycle = nil, nil, nil, nil
		}
	}
	pod.Spec.Tolerations, pod.Spec.TopologySpreadConstraints = nil, nil
}

// config is a controller's own client configuration. Upstream's bootstrap roles name its rights.
func (e *environment) config(name string) *rest.Config {
	groups := append(serviceaccount.MakeGroupNames(metav1.NamespaceSystem), "system:authenticated")
	return e.API.LoopbackAs(serviceaccount.MakeUsername(metav1.NamespaceSystem, name), groups...)
}

func (e *environment) metadataOf(config *rest.Config) (metadata.Interface, error) {
	client, err := metadata.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return e.API.SourceMetadata(client), nil
}

func (e *environment) clientOf(name string) (kubernetes.Interface, error) {
	return kubernetes.NewForConfig(e.config(name))
}

// concurrently makes one runner of several.
func concurrently(all ...runner) runner {
	return func(ctx context.Context) {
		var running sync.WaitGroup
		for _, run := range all {
			running.Go(func() { run(ctx) })
		}
		running.Wait()
	}
}
