package reloader

import (
	"maps"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"shoal/internal/rules/reload"
)

const deployment, statefulSet, daemonSet = "Deployment", "StatefulSet", "DaemonSet"

// New registers the controller with the informers, which the caller starts afterwards. Call [Controller.Run] in any case: it frees the queue.
func New(client kubernetes.Interface, shared informers.SharedInformerFactory, settings Settings) (*Controller, error) {
	c := &Controller{
		client: client, settings: settings, workloads: map[string]cache.Indexer{}, configs: map[string]cache.Indexer{}, memory: map[key]*memory{},
		queue: workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[key](20*time.Millisecond, time.Minute)),
	}
	apps, core := shared.Apps().V1(), shared.Core().V1()
	all := map[string]cache.SharedIndexInformer{
		deployment: apps.Deployments().Informer(), statefulSet: apps.StatefulSets().Informer(), daemonSet: apps.DaemonSets().Informer(),
		reload.ConfigMap: core.ConfigMaps().Informer(), reload.Secret: core.Secrets().Informer(),
	}
	handlers := map[string]func(kind string, old, now any){}
	for kind, informer := range all { // before any handler runs: an informer may have been started already
		if kind == reload.ConfigMap || kind == reload.Secret {
			c.configs[kind], handlers[kind] = informer.GetIndexer(), c.configChanged
		} else {
			c.workloads[kind], handlers[kind] = informer.GetIndexer(), c.workloadChanged
		}
	}
	for kind, changed := range handlers {
		registration, err := all[kind].AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    func(now any) { changed(kind, nil, now) },
			UpdateFunc: func(old, now any) { changed(kind, old, now) },
			DeleteFunc: func(old any) {
				if name, err := cache.DeletionHandlingObjectToName(old); err == nil && c.workloads[kind] != nil {
					c.forget(key{kind, name.Namespace, name.Name})
				}
			},
		})
		if err != nil {
			c.queue.ShutDown()
			return nil, err
		}
		c.synced = append(c.synced, registration.HasSynced)
	}
	return c, nil
}

// concerned reports whether a workload needs the controller.
func concerned(w metav1.Object) bool {
	rules, invalid := reload.RulesOf(w)
	_, noted := w.GetAnnotations()[reload.NoteAnnotation]
	return rules.Enabled() || invalid != nil || noted
}

func (c *Controller) workloadChanged(kind string, before, after any) {
	old, updated := before.(metav1.Object)
	w, ok := after.(metav1.Object)
	if !ok {
		return
	}
	k := key{kind, w.GetNamespace(), w.GetName()}
	if updated && old.GetUID() != w.GetUID() {
		c.forget(k)
		updated = false
	}
	if updated && old.GetGeneration() == w.GetGeneration() && maps.Equal(old.GetAnnotations(), w.GetAnnotations()) { // only its status has changed
		return
	}
	if !concerned(w) {
		c.forget(k)
		return
	}
	if observed, _ := progress(w); !updated && observed == 0 || updated && replacesAllPods(old, w) {
		c.remember(k, func(m *memory) { m.replaced = reload.Revision(w.GetResourceVersion()) })
	}
	c.queue.Add(k)
}

// replacesAllPods reports whether an update changes the template that all pods have, and no pod of the new template exists yet. Those pods will
// read whatever was written before the update, so an upgrade of both an image and its configuration needs no second rollout.
func replacesAllPods(old, w metav1.Object) bool {
	before, uniform := progress(old)
	now, _ := progress(w)
	return uniform && before == old.GetGeneration() && now == before && !apiequality.Semantic.DeepEqual(reload.Template(old), reload.Template(w))
}

// progress returns the generation that the shard's leader has acted on, and whether all pods have that generation's template.
func progress(workload metav1.Object) (observed int64, uniform bool) {
	switch w := workload.(type) {
	case *appsv1.Deployment:
		return w.Status.ObservedGeneration, w.Status.UpdatedReplicas == w.Status.Replicas && !w.Spec.Paused
	case *appsv1.StatefulSet:
		return w.Status.ObservedGeneration, w.Status.UpdatedReplicas == w.Status.Replicas
	case *appsv1.DaemonSet:
		return w.Status.ObservedGeneration, w.Status.UpdatedNumberScheduled == w.Status.CurrentNumberScheduled
	}
	return 0, false
}

// configChanged enqueues the workloads that follow an object. A deletion rolls nothing, and so is not reported.
func (c *Controller) configChanged(kind string, _, after any) {
	config, ok := after.(metav1.Object)
	if !ok {
		return
	}
	for workloadKind, indexer := range c.workloads {
		items, _ := indexer.ByIndex(cache.NamespaceIndex, config.GetNamespace()) // the factory's informers have that index
		for _, item := range items {
			if w, ok := item.(metav1.Object); ok {
				if rules, _ := reload.RulesOf(w); rules.Follows(reload.Ref{Kind: kind, Name: config.GetName()}) {
					c.queue.Add(key{workloadKind, w.GetNamespace(), w.GetName()})
				}
			}
		}
	}
}

func (c *Controller) enqueueAll() {
	for kind, indexer := range c.workloads {
		for _, item := range indexer.List() {
			if w, ok := item.(metav1.Object); ok && concerned(w) {
				c.queue.Add(key{kind, w.GetNamespace(), w.GetName()})
			}
		}
	}
}
