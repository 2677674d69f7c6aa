package controllers

import (
	"context"
	"fmt"
	"regexp"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/util/flowcontrol"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/helper"
	apiregistrationclient "k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset/typed/apiregistration/v1"
	apiregistrationlisters "k8s.io/kube-aggregator/pkg/client/listers/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/controllers/autoregister"
)

// The rate limits for the status of one APIService: a burst, and then one write per so many seconds.
const (
	stateBurst, statePause = 10, 30  // the availability changes
	textBurst, textPause   = 3, 1800 // only the reason or the message changes
)

// apiServiceWriter is the client of upstream's controllers. It suppresses harmful writes.
type apiServiceWriter struct {
	apiregistrationclient.APIServiceInterface
	known apiregistrationlisters.APIServiceLister
	nodes corelisters.NodeLister

	mu     sync.Mutex
	limits map[string]flowcontrol.RateLimiter
}

func newAPIServiceWriter(client apiregistrationclient.APIServicesGetter, known apiregistrationlisters.APIServiceLister, nodes corelisters.NodeLister) *apiServiceWriter {
	return &apiServiceWriter{APIServiceInterface: client.APIServices(), known: known, nodes: nodes, limits: map[string]flowcontrol.RateLimiter{}}
}

// APIServices implements apiregistrationclient.APIServicesGetter.
func (w *apiServiceWriter) APIServices() apiregistrationclient.APIServiceInterface { return w }

// Delete keeps an unknown built-in group while peers of another version exist, because they may serve it.
func (w *apiServiceWriter) Delete(ctx context.Context, name string, options metav1.DeleteOptions) error {
	service, err := w.known.Get(name)
	if err == nil && service.Labels[autoregister.AutoRegisterManagedLabel] == "onstart" && w.versions() > 1 {
		return apierrors.NewConflict(apiregistrationv1.Resource("apiservices"), name, fmt.Errorf("a peer of another version may serve it"))
	}
	return w.APIServiceInterface.Delete(ctx, name, options)
}

// versions counts the different Kubernetes versions of the nodes.
func (w *apiServiceWriter) versions() int {
	nodes, _ := w.nodes.List(labels.Everything()) // a cache cannot fail
	different := map[string]bool{}
	for _, node := range nodes {
		different[node.Status.NodeInfo.KubeletVersion] = true
	}
	return len(different)
}

// localAddress matches the client's address in a network error. Its port differs for each connection.
var localAddress = regexp.MustCompile(`\S+:\d+->`)

// UpdateStatus writes only changes, at a limited rate. Upstream's controller probes again after every change of an APIService, also of its status. A
// server that flaps, or whose error message varies, would otherwise cause a hot loop of writes.
func (w *apiServiceWriter) UpdateStatus(ctx context.Context, service *apiregistrationv1.APIService, options metav1.UpdateOptions) (*apiregistrationv1.APIService, error) {
	next := helper.GetAPIServiceConditionByType(service, apiregistrationv1.Available)
	if next == nil {
		return w.APIServiceInterface.UpdateStatus(ctx, service, options)
	}
	next.Message = localAddress.ReplaceAllString(next.Message, "")
	last := apiregistrationv1.APIServiceCondition{}
	if known, err := w.known.Get(service.Name); err == nil {
		if c := helper.GetAPIServiceConditionByType(known, apiregistrationv1.Available); c != nil {
			last = *c
		}
	}
	switch {
	case last.Status == next.Status && last.Reason == next.Reason && last.Message == next.Message:
		return service, nil
	case last.Status == next.Status && !w.allow(service.Name+" text", textBurst, textPause):
		return service, nil
	case last.Status != next.Status && !w.allow(service.Name, stateBurst, statePause):
		// The error makes the controller retry.
		return nil, fmt.Errorf("%s is flapping: delaying the update of its status to %q", service.Name, next.Reason)
	}
	return w.APIServiceInterface.UpdateStatus(ctx, service, options)
}

func (w *apiServiceWriter) allow(what string, burst int, pause float32) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.limits[what] == nil {
		w.limits[what] = flowcontrol.NewTokenBucketRateLimiter(1/pause, burst)
	}
	return w.limits[what].TryAccept()
}
