package controllers

import (
	"context"
	"time"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/tools/cache"
	policyv1 "sigs.k8s.io/network-policy-api/apis/v1beta1"

	meshpolicy "shoal/mesh/policy"
)

// Conditions of a ClusterNetworkPolicy. The API leaves their names to the implementation.
const (
	policyAccepted        = "Accepted"
	reasonAccepted        = "Accepted"
	reasonPartlyForbidden = "UnsupportedValue"
)

// clusterPolicies reports in the status of each ClusterNetworkPolicy whether it is enforced as written.
func clusterPolicies(_ context.Context, e *environment, _ string) (runner, error) {
	client, err := dynamic.NewForConfig(e.API.Loopback())
	if err != nil {
		return nil, err
	}
	resource := schema.GroupVersionResource{Group: policyv1.GroupName, Version: policyv1.GroupVersion.Version, Resource: "clusternetworkpolicies"}
	factory := dynamicinformer.NewDynamicSharedInformerFactory(client, 0)
	return func(ctx context.Context) {
		write := func(object any) {
			stored, ok := object.(*unstructured.Unstructured)
			if !ok {
				return
			}
			next, err := withStatus(stored, time.Now())
			if err == nil && next != nil {
				_, err = client.Resource(resource).UpdateStatus(ctx, next, metav1.UpdateOptions{})
			}
			if err != nil && ctx.Err() == nil {
				e.Logger.Debug("the status of a cluster network policy is not written yet", "policy", stored.GetName(), "error", err)
			}
		}
		_, err := factory.ForResource(resource).Informer().AddEventHandlerWithResyncPeriod(
			cache.ResourceEventHandlerFuncs{AddFunc: write, UpdateFunc: func(_, now any) { write(now) }}, clusterPoliciesResync)
		if err != nil {
			e.Logger.Error("the status of cluster network policies is not written", "error", err)
			return
		}
		if !awaitServed(ctx, client.Resource(resource)) {
			return
		}
		factory.Start(ctx.Done())
		<-ctx.Done()
		factory.Shutdown()
	}, nil
}

// clusterPoliciesResync is how often failed status updates are retried.
const clusterPoliciesResync = time.Minute

// kindPoll is how often awaitServed checks.
const kindPoll = time.Second

// awaitServed waits until a kind is served, and returns false if ctx is canceled first. A new cluster gets the CustomResourceDefinition shortly after
// the controllers start, and an earlier watch would log errors.
func awaitServed(ctx context.Context, kind dynamic.ResourceInterface) bool {
	for {
		if _, err := kind.List(ctx, metav1.ListOptions{Limit: 1}); !apierrors.IsNotFound(err) {
			return ctx.Err() == nil
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(kindPoll):
		}
	}
}

// withStatus returns a copy of a policy with its correct status, or nil if the status is correct already.
func withStatus(stored *unstructured.Unstructured, now time.Time) (*unstructured.Unstructured, error) {
	p := &policyv1.ClusterNetworkPolicy{}
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(stored.Object, p); err != nil {
		return nil, err
	}
	accepted := metav1.Condition{
		Type: policyAccepted, Status: metav1.ConditionTrue, Reason: reasonAccepted, ObservedGeneration: p.Generation,
		LastTransitionTime: metav1.NewTime(now.Truncate(time.Second)),
	}
	if err := meshpolicy.Check(p); err != nil {
		accepted.Status, accepted.Reason, accepted.Message = metav1.ConditionFalse, reasonPartlyForbidden, "it allows less traffic than it "+
			"specifies: "+err.Error()
	}
	before := p.Status.DeepCopy()
	meta.SetStatusCondition(&p.Status.Conditions, accepted)
	if apiequality.Semantic.DeepEqual(*before, p.Status) {
		return nil, nil
	}
	status, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&p.Status)
	if err != nil {
		return nil, err
	}
	next := stored.DeepCopy()
	next.Object["status"] = status
	return next, nil
}
