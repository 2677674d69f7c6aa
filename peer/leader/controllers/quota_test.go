package controllers_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// limit gives a namespace a quota for pods, and waits until admission enforces it. As in kube-apiserver, admission learns of a quota through a watch,
// so an object created right after it may go uncharged. The quota also forbids Secrets, which lets limit probe it.
func limit(t *testing.T, namespace string, pods int64) {
	t.Helper()
	quota := &corev1.ResourceQuota{
		ObjectMeta: metav1.ObjectMeta{Name: "q"},
		Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{
			corev1.ResourcePods: *resource.NewQuantity(pods, resource.DecimalSI), corev1.ResourceSecrets: resource.MustParse("0"),
		}},
	}
	must(client.CoreV1().ResourceQuotas(namespace).Create(t.Context(), quota, metav1.CreateOptions{}))(t)
	eventually(t, func() error {
		_, err := client.CoreV1().Secrets(namespace).Create(t.Context(), &corev1.Secret{ObjectMeta: metav1.ObjectMeta{GenerateName: "s"}}, metav1.CreateOptions{})
		if !exceeded(err) {
			return fmt.Errorf("a Secret beyond the quota: %w", err)
		}
		return nil
	})
}

func exceeded(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "exceeded quota")
}

// counts returns a check that the quota's usage is so many pods.
func counts(t *testing.T, namespace string, want int) func() error {
	return func() error {
		q, err := client.CoreV1().ResourceQuotas(namespace).Get(t.Context(), "q", metav1.GetOptions{})
		if err != nil {
			return err
		}
		if pods, ok := q.Status.Used[corev1.ResourcePods]; !ok || pods.Value() != int64(want) {
			return fmt.Errorf("used %v, want %d", q.Status.Used, want)
		}
		return nil
	}
}

func TestQuota(t *testing.T) {
	namespace(t, "limited")
	limit(t, "limited", 2)
	eventually(t, counts(t, "limited", 0))
	for _, name := range []string{"a", "b"} {
		must(client.CoreV1().Pods("limited").Create(t.Context(), pod(name), metav1.CreateOptions{}))(t)
	}
	if _, err := client.CoreV1().Pods("limited").Create(t.Context(), pod("c"), metav1.CreateOptions{}); !exceeded(err) {
		t.Errorf("third pod: %v", err)
	}
	if err := client.CoreV1().Pods("limited").Delete(t.Context(), "a", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, counts(t, "limited", 1))
}

// TestQuotaHoldsWhileItIsCounted triggers a recount by deleting a pod while others are created. The recount must keep the charges of pods that it
// does not see yet, and must finally be exact.
func TestQuotaHoldsWhileItIsCounted(t *testing.T) {
	const most = 6
	var namespaces []string
	for n := range 25 {
		name := fmt.Sprintf("counted-%d", n)
		namespaces = append(namespaces, name)
		namespace(t, name)
		limit(t, name, most)
		must(client.CoreV1().Pods(name).Create(t.Context(), pod("gone"), metav1.CreateOptions{}))(t)
		if err := client.CoreV1().Pods(name).Delete(t.Context(), "gone", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		for i := range 2 * most {
			_, err := client.CoreV1().Pods(name).Create(t.Context(), pod(fmt.Sprintf("p-%d", i)), metav1.CreateOptions{})
			if err != nil && !exceeded(err) {
				t.Fatal(err)
			}
		}
	}
	for _, name := range namespaces {
		pods := len(must(client.CoreV1().Pods(name).List(t.Context(), metav1.ListOptions{}))(t).Items)
		if pods > most || pods < most-1 { // the deleted pod's charge may stay briefly
			t.Errorf("namespace %s has %d pods with a quota of %d", name, pods, most)
		}
		eventually(t, counts(t, name, pods))
	}
}
