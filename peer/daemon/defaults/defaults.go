// Package defaults creates a cluster's default objects. Each is created once in the cluster's life, so a deleted default object stays deleted.
package defaults

import (
	"context"
	"errors"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/typed/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"shoal/mesh/services"
	"shoal/peer/api"
	"shoal/peer/network/gateway/compile"
	"shoal/peer/network/gateway/crds"
	"shoal/peer/network/policycrd"
	"shoal/peer/node"
	"shoal/peer/state/records"
	"shoal/peer/volume/controller"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/driver"
)

// Objects creates the default objects. The API must be ready.
type Objects struct {
	API      *api.Server
	Records  *records.Records
	Services netip.Prefix // the Service CIDR
}

// once calls create unless a record says that it has succeeded before.
func (o Objects) once(ctx context.Context, what, version string, create func(client kubernetes.Interface) error) error {
	if _, made, err := o.Records.Made(ctx, what); made || err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(o.API.Loopback())
	if err != nil {
		return err
	}
	if err := create(client); err != nil && !apierrors.IsAlreadyExists(err) {
		return err
	}
	return o.Records.NoteMade(ctx, what, version)
}

// StorageClass creates the class of node-local volumes.
func (o Objects) StorageClass(ctx context.Context) error {
	const name = "local"
	return o.once(ctx, "storageclass", name, func(client kubernetes.Interface) error {
		policy, mode := corev1.PersistentVolumeReclaimDelete, storagev1.VolumeBindingWaitForFirstConsumer
		_, err := client.StorageV1().StorageClasses().Create(ctx, &storagev1.StorageClass{
			ObjectMeta:  metav1.ObjectMeta{Name: name, Annotations: map[string]string{"storageclass.kubernetes.io/is-default-class": "true"}},
			Provisioner: node.Provisioner, ReclaimPolicy: &policy, VolumeBindingMode: &mode,
		}, metav1.CreateOptions{})
		return err
	})
}

// Replicated creates the class of replicated volumes, and their CSIDriver.
func (o Objects) Replicated(ctx context.Context) error {
	return o.once(ctx, "replicated", "1", func(client kubernetes.Interface) error {
		_, err := client.StorageV1().CSIDrivers().Create(ctx, driver.Object(replvol.Driver), metav1.CreateOptions{})
		if err == nil || apierrors.IsAlreadyExists(err) {
			_, err = client.StorageV1().StorageClasses().Create(ctx, controller.Class(), metav1.CreateOptions{})
		}
		return err
	})
}

// KubeDNS creates the Service by which software finds the cluster's DNS. It gets the conventional tenth address, unless that is taken.
func (o Objects) KubeDNS(ctx context.Context) error {
	return o.once(ctx, services.KubeDNS, "1", func(client kubernetes.Interface) error {
		service := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: services.KubeDNS, Labels: map[string]string{"k8s-app": services.KubeDNS}},
			Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{
				{Name: "dns", Protocol: corev1.ProtocolUDP, Port: 53}, {Name: "dns-tcp", Protocol: corev1.ProtocolTCP, Port: 53},
			}},
		}
		tenth := o.Services.Addr()
		for range 10 {
			tenth = tenth.Next()
		}
		service.Spec.ClusterIP = tenth.String()
		_, err := client.CoreV1().Services(metav1.NamespaceSystem).Create(ctx, service, metav1.CreateOptions{})
		if apierrors.IsInvalid(err) {
			service.Spec.ClusterIP = ""
			_, err = client.CoreV1().Services(metav1.NamespaceSystem).Create(ctx, service, metav1.CreateOptions{})
		}
		return err
	})
}

// The keys of the records that say that the built-in CRDs were installed.
const (
	clusterPoliciesRecord = "clusternetworkpolicy"
	gatewayAPIRecord      = "gatewayapi"
)

// BuiltinCRDs tells the API which CRDs its readiness depends on. Only the first peer of a new cluster waits for their installation. Any other
// peer waits for those that exist: a user may have deleted some, and the meta leader may be down.
func BuiltinCRDs(r *records.Records, founder bool) api.BuiltinCRDs {
	return api.BuiltinCRDs{
		Groups: []string{gatewayv1.GroupName, "policy.networking.k8s.io"},
		Installed: func(ctx context.Context) error {
			if !founder {
				return nil
			}
			for _, what := range []string{gatewayAPIRecord, clusterPoliciesRecord} {
				if _, made, err := r.Made(ctx, what); !made {
					return errors.Join(errors.New("the CRDs of "+what+" are not installed yet"), err)
				}
			}
			return nil
		},
	}
}

// ClusterPolicies creates the CRD of ClusterNetworkPolicy. A CRD that a user has installed stays, whichever version it has.
func (o Objects) ClusterPolicies(ctx context.Context) error {
	return o.once(ctx, clusterPoliciesRecord, policycrd.Version, func(kubernetes.Interface) error {
		definition, err := policycrd.Definition()
		if err != nil {
			return err
		}
		return o.API.Define(ctx, definition)
	})
}

// IngressClass creates the IngressClass that the peers serve. It becomes the default class unless another one is.
func (o Objects) IngressClass(ctx context.Context) error {
	const name = "shoal"
	return o.once(ctx, "ingressclass", name, func(client kubernetes.Interface) error {
		classes := client.NetworkingV1().IngressClasses()
		list, err := classes.List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		class := &networkingv1.IngressClass{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{networkingv1.AnnotationIsDefaultIngressClass: "true"}},
			Spec:       networkingv1.IngressClassSpec{Controller: compile.Controller},
		}
		for i := range list.Items {
			if list.Items[i].Annotations[networkingv1.AnnotationIsDefaultIngressClass] == "true" {
				class.Annotations = nil
			}
		}
		_, err = classes.Create(ctx, class, metav1.CreateOptions{})
		return err
	})
}

// GatewayAPI installs the Gateway API's CRDs, and upgrades them with each release that has newer ones. It creates the peers' GatewayClass once.
func (o Objects) GatewayAPI(ctx context.Context) error {
	const what, name = gatewayAPIRecord, "shoal"
	version, made, err := o.Records.Made(ctx, what)
	if err != nil || made && (version == crds.Version || crds.Newer(version)) {
		return err
	}
	extensions, err := apiextensions.NewForConfig(o.API.Loopback())
	if err != nil {
		return err
	}
	if err := crds.Install(ctx, extensions.CustomResourceDefinitions(), o.API.Define); err != nil {
		return err
	}
	if !made {
		client, err := dynamic.NewForConfig(o.API.Loopback())
		if err != nil {
			return err
		}
		class := &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": gatewayv1.GroupVersion.String(), "kind": "GatewayClass", "metadata": map[string]any{"name": name},
			"spec": map[string]any{"controllerName": compile.Controller, "description": "Served by every peer"},
		}}
		classes := client.Resource(schema.GroupVersionResource{Group: gatewayv1.GroupName, Version: "v1", Resource: "gatewayclasses"})
		if _, err := classes.Create(ctx, class, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			return err // the kind is not served immediately
		}
	}
	return o.Records.NoteMade(ctx, what, crds.Version)
}
