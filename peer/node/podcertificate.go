package node

import (
	"context"
	"fmt"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
)

// podCertificate creates a PodCertificateRequest, or reads it if it already has a name, and waits for the signer until ctx is done.
func (c *client) podCertificate(ctx context.Context, request *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error) {
	api, err := c.api()
	if err != nil {
		return nil, err
	}
	requests := api.CertificatesV1().PodCertificateRequests(request.Namespace)
	if request.Name != "" {
		request, err = requests.Get(ctx, request.Name, metav1.GetOptions{})
	} else if request, err = c.identified(ctx, request); err == nil {
		request, err = requests.Create(ctx, request, metav1.CreateOptions{})
	}
	if err != nil || len(request.Status.Conditions) > 0 {
		return request, err
	}
	own := fields.Set{"metadata.name": request.Name, "spec.nodeName": string(request.Spec.NodeName)} // a node may watch only its own
	watch, err := requests.Watch(ctx, metav1.ListOptions{FieldSelector: own.String(), ResourceVersion: request.ResourceVersion})
	if err != nil {
		return request, nil // the request exists, and the next call reads its result
	}
	defer watch.Stop()
	for event := range watch.ResultChan() { // ends with ctx
		if now, ok := event.Object.(*certificatesv1.PodCertificateRequest); ok && len(now.Status.Conditions) > 0 {
			return now, nil
		}
	}
	return request, nil
}

// identified is a copy of a request with the UIDs of the pod's service account and node.
func (c *client) identified(ctx context.Context, request *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error) {
	request = request.DeepCopy()
	account, err := c.objects().ServiceAccount(ctx, request.Namespace, request.Spec.ServiceAccountName)
	if err != nil {
		return nil, fmt.Errorf("service account %q: %w", request.Spec.ServiceAccountName, err)
	}
	node, err := c.node(ctx, string(request.Spec.NodeName))
	if err != nil {
		return nil, fmt.Errorf("node %q: %w", request.Spec.NodeName, err)
	}
	request.Spec.ServiceAccountUID, request.Spec.NodeUID = account.UID, node.UID
	return request, nil
}
