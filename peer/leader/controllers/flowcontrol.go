package controllers

import (
	"context"
	"fmt"
	"slices"
	"time"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/apis/flowcontrol/bootstrap"
	"k8s.io/apiserver/pkg/util/apihelpers"
	flowcontrolclient "k8s.io/client-go/kubernetes/typed/flowcontrol/v1"
	flowcontrollisters "k8s.io/client-go/listers/flowcontrol/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/registry/flowcontrol/ensurer"
)

// retryFlows is the delay before a failed write is retried.
const retryFlows = time.Second

// flows maintains the objects of API Priority and Fairness: upstream's defaults, unless a user has changed them, and each FlowSchema's Dangling
// condition. Upstream does this in every API server, once a minute.
type flows struct {
	client  flowcontrolclient.FlowcontrolV1Interface
	levels  flowcontrollisters.PriorityLevelConfigurationLister
	schemas flowcontrollisters.FlowSchemaLister
}

func flowControl(_ context.Context, e *environment, _ string) (runner, error) {
	group := e.informers.Flowcontrol().V1()
	f := &flows{e.client.FlowcontrolV1(), group.PriorityLevelConfigurations().Lister(), group.FlowSchemas().Lister()}
	changed := make(chan struct{}, 1)
	wake := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	synced := make([]cache.InformerSynced, 0, 2)
	for _, informer := range []cache.SharedIndexInformer{group.PriorityLevelConfigurations().Informer(), group.FlowSchemas().Informer()} {
		handler, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc: wake, UpdateFunc: func(_, now any) { wake(now) }, DeleteFunc: wake,
		})
		if err != nil {
			return nil, err
		}
		synced = append(synced, handler.HasSynced)
	}
	return func(ctx context.Context) {
		if !cache.WaitForCacheSync(ctx.Done(), synced...) {
			return
		}
		for {
			var again <-chan time.Time
			if err := f.ensure(ctx); err != nil && ctx.Err() == nil {
				e.Logger.Debug("priority and fairness are not written yet", "error", err)
				again = time.After(retryFlows)
			}
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-again:
			}
		}
	}, nil
}

// ensure creates and updates the objects, in upstream's order.
func (f *flows) ensure(ctx context.Context) error {
	levels := ensurer.NewPriorityLevelConfigurationOps(f.client.PriorityLevelConfigurations(), f.levels)
	schemas := ensurer.NewFlowSchemaOps(f.client.FlowSchemas(), f.schemas)
	allLevels := slices.Concat(bootstrap.MandatoryPriorityLevelConfigurations, bootstrap.SuggestedPriorityLevelConfigurations)
	allSchemas := slices.Concat(bootstrap.MandatoryFlowSchemas, bootstrap.SuggestedFlowSchemas)
	for _, step := range []func() error{
		func() error {
			return ensurer.EnsureConfigurations(ctx, levels, bootstrap.SuggestedPriorityLevelConfigurations, ensurer.NewSuggestedEnsureStrategy[*flowcontrolv1.PriorityLevelConfiguration]())
		},
		func() error {
			return ensurer.EnsureConfigurations(ctx, schemas, bootstrap.SuggestedFlowSchemas, ensurer.NewSuggestedEnsureStrategy[*flowcontrolv1.FlowSchema]())
		},
		func() error {
			return ensurer.EnsureConfigurations(ctx, levels, bootstrap.MandatoryPriorityLevelConfigurations, ensurer.NewMandatoryEnsureStrategy[*flowcontrolv1.PriorityLevelConfiguration]())
		},
		func() error {
			return ensurer.EnsureConfigurations(ctx, schemas, bootstrap.MandatoryFlowSchemas, ensurer.NewMandatoryEnsureStrategy[*flowcontrolv1.FlowSchema]())
		},
		func() error { return ensurer.RemoveUnwantedObjects(ctx, schemas, allSchemas) },
		func() error { return ensurer.RemoveUnwantedObjects(ctx, levels, allLevels) },
		func() error { return f.writeStatuses(ctx) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// writeStatuses sets the Dangling condition of each FlowSchema, with upstream's messages.
func (f *flows) writeStatuses(ctx context.Context) error {
	schemas, err := f.schemas.List(labels.Everything())
	if err != nil {
		return err
	}
	for _, schema := range schemas {
		_, err := f.levels.Get(schema.Spec.PriorityLevelConfiguration.Name)
		want := danglingOf(schema.Spec.PriorityLevelConfiguration.Name, apierrors.IsNotFound(err))
		have := apihelpers.GetFlowSchemaConditionByType(schema, want.Type)
		if have != nil && have.Status == want.Status && have.Reason == want.Reason && have.Message == want.Message {
			continue
		}
		changed := schema.DeepCopy()
		apihelpers.SetFlowSchemaCondition(changed, want)
		_, err = f.client.FlowSchemas().UpdateStatus(ctx, changed, metav1.UpdateOptions{})
		if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) { // the change triggers another pass
			return err
		}
	}
	return nil
}

func danglingOf(level string, missing bool) flowcontrolv1.FlowSchemaCondition {
	c := flowcontrolv1.FlowSchemaCondition{
		Type: flowcontrolv1.FlowSchemaConditionDangling, Status: flowcontrolv1.ConditionFalse, LastTransitionTime: metav1.Now(), Reason: "Found",
		Message: fmt.Sprintf("This FlowSchema references the PriorityLevelConfiguration object named %q and it exists", level),
	}
	if missing {
		c.Status, c.Reason = flowcontrolv1.ConditionTrue, "NotFound"
		c.Message = fmt.Sprintf("This FlowSchema references the PriorityLevelConfiguration object named %q but there is no such object", level)
	}
	return c
}
