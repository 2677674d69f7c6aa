package controllers_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"testing"
	"time"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"shoal/peer/leader/controllers"
)

func TestVolumeAttributesClassesInUseAreKept(t *testing.T) {
	namespace(t, "attributes")
	classes := client.StorageV1().VolumeAttributesClasses()
	must(classes.Create(t.Context(), &storagev1.VolumeAttributesClass{
		ObjectMeta: metav1.ObjectMeta{Name: "fast"}, DriverName: "example.com", Parameters: map[string]string{"iops": "1000"},
	}, metav1.CreateOptions{}))(t)
	name := "fast"
	must(client.CoreV1().PersistentVolumeClaims("attributes").Create(t.Context(), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "data"},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, VolumeAttributesClassName: &name,
			Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}},
		},
	}, metav1.CreateOptions{}))(t)
	eventually(t, func() error {
		class, err := classes.Get(t.Context(), "fast", metav1.GetOptions{})
		if err == nil && len(class.Finalizers) == 0 {
			err = errors.New("the class is not protected")
		}
		return err
	})
	if err := classes.Delete(t.Context(), "fast", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if class := must(classes.Get(t.Context(), "fast", metav1.GetOptions{}))(t); class.DeletionTimestamp == nil {
		t.Error("the class is not being deleted")
	}
	if err := client.CoreV1().PersistentVolumeClaims("attributes").Delete(t.Context(), "data", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		if _, err := classes.Get(t.Context(), "fast", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			return fmt.Errorf("unused: %v, want NotFound", err)
		}
		return nil
	})
}

// TestStorageVersionMigration covers a kind without objects, and objects in other shards than that of the missing namespace, whose revision upstream
// would use.
func TestStorageVersionMigration(t *testing.T) {
	for _, name := range []string{"migrated-a", "migrated-b", "migrated-c"} {
		namespace(t, name)
		must(client.CoreV1().ConfigMaps(name).Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "old"}}, metav1.CreateOptions{}))(t)
	}
	newest := must(client.CoreV1().ConfigMaps("").List(t.Context(), metav1.ListOptions{}))(t).ResourceVersion
	migrations := client.StoragemigrationV1().StorageVersionMigrations()
	must(migrations.Create(t.Context(), &storagemigrationv1.StorageVersionMigration{
		ObjectMeta: metav1.ObjectMeta{Name: "configmaps"},
		Spec:       storagemigrationv1.StorageVersionMigrationSpec{Resource: metav1.GroupResource{Resource: "configmaps"}},
	}, metav1.CreateOptions{}))(t)
	eventually(t, func() error {
		// Upstream waits until the garbage collector's cache of the kind has reached that revision. In a quiet cluster, that takes until the next
		// bookmark.
		must(client.CoreV1().ConfigMaps("migrated-a").Patch(t.Context(), "old", types.MergePatchType,
			fmt.Appendf(nil, `{"data":{"now":"%d"}}`, time.Now().UnixNano()), metav1.PatchOptions{}))(t)
		migration, err := migrations.Get(t.Context(), "configmaps", metav1.GetOptions{})
		if err == nil && !meta.IsStatusConditionTrue(migration.Status.Conditions, string(storagemigrationv1.MigrationSucceeded)) {
			err = fmt.Errorf("status %+v", migration.Status)
		}
		if err != nil {
			return err
		}
		if order, err := resourceversion.CompareResourceVersion(migration.Status.ResourceVersion, newest); err != nil || order < 0 {
			t.Fatalf("objects up to %s are migrated, and there are some up to %s", migration.Status.ResourceVersion, newest)
		}
		return nil
	})
}

// TestTerminatedPodsAreCollected runs a second set of controllers, which keeps two pods.
func TestTerminatedPodsAreCollected(t *testing.T) {
	namespace(t, "ended")
	for i := range 4 {
		made := must(client.CoreV1().Pods("ended").Create(t.Context(), pod(fmt.Sprintf("p%d", i)), metav1.CreateOptions{}))(t)
		made.Status.Phase = corev1.PodSucceeded
		must(client.CoreV1().Pods("ended").UpdateStatus(t.Context(), made, metav1.UpdateOptions{}))(t)
	}
	config := must(configuration())(t)
	config.TerminatedPods = 2
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- controllers.Run(ctx, config) }()
	defer func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	eventually(t, func() error {
		pods, err := client.CoreV1().Pods("ended").List(t.Context(), metav1.ListOptions{})
		if err == nil && len(pods.Items) != 2 {
			err = fmt.Errorf("%d ended pods are kept, want 2", len(pods.Items))
		}
		return err
	})
}

func TestTrustBundleOfTheAPI(t *testing.T) {
	eventually(t, func() error {
		bundles, err := client.CertificatesV1().ClusterTrustBundles().List(t.Context(), metav1.ListOptions{
			FieldSelector: "spec.signerName=kubernetes.io/kube-apiserver-serving",
		})
		if err == nil && (len(bundles.Items) != 1 || bundles.Items[0].Spec.TrustBundle != string(shared.Identity.CAPEM())) {
			err = fmt.Errorf("%d bundles", len(bundles.Items))
		}
		return err
	})
}

func TestPodCertificates(t *testing.T) {
	namespace(t, "identified")
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	proof := must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key))(t)
	requests := client.CertificatesV1().PodCertificateRequests("identified")
	node := must(client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "identified"}}, metav1.CreateOptions{}))(t)
	defer func() {
		_ = client.CoreV1().Nodes().Delete(context.WithoutCancel(t.Context()), node.Name, metav1.DeleteOptions{})
	}()
	running := pod("p")
	running.Spec.NodeName, running.Spec.ServiceAccountName = node.Name, "default"
	running = must(client.CoreV1().Pods("identified").Create(t.Context(), running, metav1.CreateOptions{}))(t)
	account := must(client.CoreV1().ServiceAccounts("identified").Get(t.Context(), "default", metav1.GetOptions{}))(t)
	ask := func(name string, annotations map[string]string) *certificatesv1.PodCertificateRequest {
		t.Helper()
		must(requests.Create(t.Context(), &certificatesv1.PodCertificateRequest{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec: certificatesv1.PodCertificateRequestSpec{
				SignerName: "kubernetes.io/kube-apiserver-client-pod", PodName: running.Name, PodUID: running.UID,
				ServiceAccountName: account.Name, ServiceAccountUID: account.UID, NodeName: types.NodeName(node.Name), NodeUID: node.UID,
				StubPKCS10Request: proof, UnverifiedUserAnnotations: annotations,
			},
		}, metav1.CreateOptions{}))(t)
		var answered *certificatesv1.PodCertificateRequest
		eventually(t, func() (err error) {
			answered, err = requests.Get(t.Context(), name, metav1.GetOptions{})
			if err == nil && len(answered.Status.Conditions) == 0 {
				err = errors.New("no answer")
			}
			return err
		})
		return answered
	}
	issued := ask("good", nil)
	block, _ := pem.Decode([]byte(issued.Status.CertificateChain))
	if block == nil {
		t.Fatalf("not signed: %+v", issued.Status)
	}
	certificate := must(x509.ParseCertificate(block.Bytes))(t)
	if certificate.Subject.CommonName != "system:serviceaccount:identified:default" || certificate.IsCA || !key.PublicKey.Equal(certificate.PublicKey) {
		t.Errorf("signed %v", certificate.Subject)
	}
	if denied := ask("odd", map[string]string{"example.com/role": "admin"}); denied.Status.CertificateChain != "" || denied.Status.Conditions[0].Type != "Denied" {
		t.Errorf("with unknown annotations: %+v", denied.Status)
	}
}

func TestPoliciesAreChecked(t *testing.T) {
	policies := client.AdmissionregistrationV1().ValidatingAdmissionPolicies()
	must(policies.Create(t.Context(), &admissionregistrationv1.ValidatingAdmissionPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: "mistyped"},
		Spec: admissionregistrationv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionregistrationv1.MatchResources{ResourceRules: []admissionregistrationv1.NamedRuleWithOperations{{
				RuleWithOperations: admissionregistrationv1.RuleWithOperations{
					Operations: []admissionregistrationv1.OperationType{admissionregistrationv1.Create},
					Rule:       admissionregistrationv1.Rule{APIGroups: []string{"apps"}, APIVersions: []string{"v1"}, Resources: []string{"deployments"}},
				},
			}}},
			Validations: []admissionregistrationv1.Validation{{Expression: "object.spec.replicas > '1'"}},
		},
	}, metav1.CreateOptions{}))(t)
	defer func() { _ = policies.Delete(context.WithoutCancel(t.Context()), "mistyped", metav1.DeleteOptions{}) }()
	eventually(t, func() error {
		policy, err := policies.Get(t.Context(), "mistyped", metav1.GetOptions{})
		if err == nil && (policy.Status.TypeChecking == nil || len(policy.Status.TypeChecking.ExpressionWarnings) == 0) {
			err = fmt.Errorf("status %+v", policy.Status)
		}
		return err
	})
}
