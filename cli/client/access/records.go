package access

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/retry"

	"shoal/internal/sleep"
	"shoal/peer/pki"
	"shoal/peer/pki/issued"
)

// Record adds a certificate to the cluster's list of issued certificates.
func Record(ctx context.Context, client kubernetes.Interface, certificate issued.Certificate) error {
	return updateRecord(ctx, client, issued.Name, issued.Key, func(text string) (string, error) {
		list, err := issued.Parse(text)
		if err != nil {
			return "", err
		}
		return list.Add(certificate).Text()
	})
}

// Revoke makes every peer refuse the certificates, sessions and OIDC tokens that a user has so far. It returns once a new credential would be
// accepted, with the time that separates the two.
func Revoke(ctx context.Context, client kubernetes.Interface, user string) (time.Time, error) {
	// Credentials have their time in whole seconds, so those of the current second are revoked too.
	since := time.Now().Truncate(time.Second).Add(time.Second)
	err := updateRecord(ctx, client, pki.RevocationsName, pki.RevocationsKey, func(text string) (string, error) {
		revocations, err := pki.ParseRevocations(text)
		if err != nil {
			return "", err
		}
		return revocations.Revoke(user, since).Text()
	})
	if err != nil {
		return since, fmt.Errorf("revoke the credentials of %s: %w", user, err)
	}
	_ = sleep.For(ctx, time.Until(since)) // the revocation is written
	return since, nil
}

// updateRecord changes the only key of a ConfigMap in kube-system, which need not exist.
func updateRecord(ctx context.Context, client kubernetes.Interface, name, key string, change func(text string) (string, error)) error {
	objects := client.CoreV1().ConfigMaps(metav1.NamespaceSystem)
	concurrent := func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }
	return retry.OnError(retry.DefaultBackoff, concurrent, func() error {
		object, err := objects.Get(ctx, name, metav1.GetOptions{})
		missing := apierrors.IsNotFound(err)
		if missing {
			object = &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: metav1.NamespaceSystem}}
		} else if err != nil {
			return err
		}
		text, err := change(object.Data[key])
		if err != nil {
			return fmt.Errorf("ConfigMap %s/%s: %w", metav1.NamespaceSystem, name, err)
		}
		object.Data = map[string]string{key: text}
		if missing {
			_, err = objects.Create(ctx, object, metav1.CreateOptions{})
		} else {
			_, err = objects.Update(ctx, object, metav1.UpdateOptions{})
		}
		return err
	})
}

// readRecord parses a key of a ConfigMap in kube-system. A missing ConfigMap has an empty text.
func readRecord[T any](ctx context.Context, client kubernetes.Interface, name, key string, parse func(string) (T, error)) (value T, err error) {
	object, err := client.CoreV1().ConfigMaps(metav1.NamespaceSystem).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return parse("")
	}
	if err == nil {
		value, err = parse(object.Data[key])
	}
	if err != nil {
		err = fmt.Errorf("ConfigMap %s/%s: %w", metav1.NamespaceSystem, name, err)
	}
	return value, err
}
