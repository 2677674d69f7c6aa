package controllers

import (
	"context"

	extensionsclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/metadata"
	"k8s.io/kubernetes/pkg/controller/storageversionmigrator"
)

// storageMigration rewrites objects in the current storage version when a StorageVersionMigration requests it.
func storageMigration(ctx context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	objects, err := dynamic.NewForConfig(e.config(name))
	if err != nil {
		return nil, err
	}
	extensions, err := extensionsclient.NewForConfig(e.config(name))
	if err != nil {
		return nil, err
	}
	kinds, err := metadata.NewForConfig(e.config(name))
	if err != nil {
		return nil, err
	}
	migrations := e.informers.Storagemigration().V1().StorageVersionMigrations()
	return concurrently(
		storageversionmigrator.NewSVMController(ctx, client, objects, migrations, name, e.mapper, e.graph).Run,
		storageversionmigrator.NewResourceVersionController(ctx, client, client.Discovery(), allNamespaces{kinds}, migrations, e.mapper).Run,
		storageversionmigrator.NewCustomResourceController(ctx, client, migrations, extensions.ApiextensionsV1().CustomResourceDefinitions()).Run,
	), nil
}

// allNamespaces lists all namespaces, whichever is requested. Upstream gets the newest revision by listing a namespace that does not exist. Here that
// yields the revision of one shard, so objects in busier shards would seem newer, and be skipped.
type allNamespaces struct{ metadata.Interface }

// Resource implements metadata.Interface.
func (a allNamespaces) Resource(resource schema.GroupVersionResource) metadata.Getter {
	return everyNamespace{a.Interface.Resource(resource)}
}

type everyNamespace struct{ metadata.Getter }

// Namespace implements metadata.Getter.
func (n everyNamespace) Namespace(string) metadata.ResourceInterface { return n.Getter }
