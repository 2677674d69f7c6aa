package api

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	genericregistry "k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/registry/rest"
	servicestore "k8s.io/kubernetes/pkg/registry/core/service/storage"

	"shoal/peer/api/storage"
)

// transactionalServices makes cluster IPs and node ports follow the outcome of a transaction.
//
// The allocators write to the meta shard, outside the transaction. Upstream frees old allocations and keeps new ones as soon as the storage has
// accepted a write, which in a transaction is before the commit. An aborted transaction would then leak addresses, or free those of a live Service.
type transactionalServices struct{ *servicestore.REST }

func newTransactionalServices(services *servicestore.REST) transactionalServices {
	create, update := services.BeginCreate, services.BeginUpdate
	services.BeginCreate = func(ctx context.Context, object runtime.Object, options *metav1.CreateOptions) (genericregistry.FinishFunc, error) {
		return finishAtEnd(create(ctx, object, options))
	}
	services.BeginUpdate = func(ctx context.Context, object, old runtime.Object, options *metav1.UpdateOptions) (genericregistry.FinishFunc, error) {
		return finishAtEnd(update(ctx, object, old, options))
	}
	return transactionalServices{services}
}

func finishAtEnd(finish genericregistry.FinishFunc, err error) (genericregistry.FinishFunc, error) {
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, stored bool) {
		if !stored || !storage.AtEnd(ctx, func(committed bool) { finish(ctx, committed) }) {
			finish(ctx, stored)
		}
	}, nil
}

// Delete implements rest.GracefulDeleter. The hook AfterDelete has no context, so each call gets its own copy of the store.
func (s transactionalServices) Delete(ctx context.Context, name string, validate rest.ValidateObjectFunc,
	options *metav1.DeleteOptions) (runtime.Object, bool, error) {
	store := *s.Store
	store.AfterDelete = func(object runtime.Object, options *metav1.DeleteOptions) {
		free := func(committed bool) {
			if committed {
				s.AfterDelete(object, options)
			}
		}
		if !storage.AtEnd(ctx, free) {
			free(true)
		}
	}
	return store.Delete(ctx, name, validate, options)
}
