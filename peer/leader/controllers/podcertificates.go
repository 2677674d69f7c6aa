package controllers

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/server/dynamiccertificates"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/kubernetes/pkg/controller/certificates/cleaner"
	"k8s.io/kubernetes/pkg/controller/certificates/clustertrustbundlepublisher"
	"k8s.io/utils/clock"
)

const (
	// podClientSigner signs the certificates with which pods authenticate to the API.
	podClientSigner = "kubernetes.io/kube-apiserver-client-pod"
	// podCertificateLife is the shortest that the API allows, because a certificate, unlike a bound token, stays valid after its pod is deleted.
	podCertificateLife = time.Hour
	// podCertificateBackdate allows for clock skew. The API permits five minutes.
	podCertificateBackdate = 2 * time.Minute

	// These are kube-controller-manager's values for the cleaner. By then the node has read the certificate.
	podRequestAge, podRequestPeriod = 15 * time.Minute, 5 * time.Minute
)

// podCertificates signs the PodCertificateRequests for API clients, and deletes old requests.
func podCertificates(_ context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	requests := e.informers.Certificates().V1().PodCertificateRequests()
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[types.NamespacedName]())
	add := func(object any) {
		if r, ok := object.(*certificatesv1.PodCertificateRequest); ok && r.Spec.SignerName == podClientSigner {
			queue.Add(types.NamespacedName{Namespace: r.Namespace, Name: r.Name})
		}
	}
	handler, err := requests.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: add, UpdateFunc: func(_, now any) { add(now) }})
	if err != nil {
		return nil, err
	}
	cleaning := cleaner.NewPCRCleanerController(client, requests, clock.RealClock{}, podRequestAge, podRequestPeriod)
	signing := func(ctx context.Context) {
		defer queue.ShutDown()
		defer context.AfterFunc(ctx, queue.ShutDown)() // unblocks Get
		if !cache.WaitForCacheSync(ctx.Done(), handler.HasSynced) {
			return
		}
		for key, over := queue.Get(); !over; key, over = queue.Get() {
			request, err := requests.Lister().PodCertificateRequests(key.Namespace).Get(key.Name)
			if err == nil {
				err = e.signForPod(ctx, request.DeepCopy())
			}
			if err == nil || apierrors.IsNotFound(err) {
				queue.Forget(key)
			} else {
				e.Logger.Debug("a pod's certificate is not signed yet", "request", key, "error", err)
				queue.AddRateLimited(key)
			}
			queue.Done(key)
		}
	}
	return concurrently(signing, func(ctx context.Context) { cleaning.Run(ctx, 1) }), nil
}

// signForPod issues or denies a request. Admission has checked that the node may request it for that pod. The privileged client writes the status,
// because upstream has neither this signer nor a role for it.
func (e *environment) signForPod(ctx context.Context, request *certificatesv1.PodCertificateRequest) error {
	if request.Status.CertificateChain != "" || len(request.Status.Conditions) > 0 {
		return nil
	}
	condition := metav1.Condition{Status: metav1.ConditionTrue, LastTransitionTime: metav1.Now()}
	if len(request.Spec.UnverifiedUserAnnotations) > 0 {
		condition.Type, condition.Reason = certificatesv1.PodCertificateRequestConditionTypeDenied, certificatesv1.PodCertificateRequestConditionInvalidUserConfig
		condition.Message = "this signer knows no user annotations"
	} else {
		leaf, err := e.podCertificate(request, time.Now())
		if err != nil {
			return err
		}
		condition.Type, condition.Reason, condition.Message = certificatesv1.PodCertificateRequestConditionTypeIssued, "Issued", "signed by the cluster's CA"
		request.Status.CertificateChain = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw}))
		from, to, renew := metav1.NewTime(leaf.NotBefore), metav1.NewTime(leaf.NotAfter), metav1.NewTime(leaf.NotBefore.Add(podCertificateLife/2))
		request.Status.NotBefore, request.Status.NotAfter, request.Status.BeginRefreshAt = &from, &to, &renew
	}
	request.Status.Conditions = []metav1.Condition{condition}
	_, err := e.client.CertificatesV1().PodCertificateRequests(request.Namespace).UpdateStatus(ctx, request, metav1.UpdateOptions{})
	return err
}

// podCertificate returns a certificate for the pod's service account, the same identity as its token has.
func (e *environment) podCertificate(request *certificatesv1.PodCertificateRequest, now time.Time) (*x509.Certificate, error) {
	asked, err := x509.ParseCertificateRequest(request.Spec.StubPKCS10Request)
	if err != nil {
		return nil, fmt.Errorf("the request's key: %w", err)
	}
	from := now.Add(-podCertificateBackdate).Truncate(time.Second)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{
			CommonName:   serviceaccount.MakeUsername(request.Namespace, request.Spec.ServiceAccountName),
			Organization: serviceaccount.MakeGroupNames(request.Namespace),
		},
		NotBefore: from, NotAfter: from.Add(podCertificateLife),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, e.SigningCA, asked.PublicKey, e.SigningKey)
	if err != nil {
		return nil, fmt.Errorf("sign: %w", err)
	}
	return x509.ParseCertificate(der)
}

// trustBundle publishes the API's CA as a ClusterTrustBundle.
func trustBundle(_ context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	ca, err := dynamiccertificates.NewStaticCAContent("kube-apiserver-serving", e.RootCA)
	if err != nil {
		return nil, err
	}
	c, err := clustertrustbundlepublisher.NewGAClusterTrustBundlePublisher("kubernetes.io/kube-apiserver-serving", ca, client)
	if err != nil {
		return nil, err
	}
	return c.Run, nil
}
