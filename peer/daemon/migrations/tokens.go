package migrations

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/pki/kube"
)

// hashTokens replaces the secrets of join tokens by their hashes. Releases before 0.2 stored the secret, so a reader of the Secret could join.
func (d Datastore) hashTokens(ctx context.Context) error {
	client, err := d.API(ctx)
	if err != nil {
		return err
	}
	secrets := client.CoreV1().Secrets(metav1.NamespaceSystem)
	list, err := secrets.List(ctx, metav1.ListOptions{FieldSelector: "type=" + string(corev1.SecretTypeBootstrapToken)})
	if err != nil {
		return err
	}
	for i := range list.Items {
		token := &list.Items[i]
		if !kube.Conceal(token.Data) {
			continue
		}
		if _, err := secrets.Update(ctx, token, metav1.UpdateOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("secret %s: %w", token.Name, err)
		}
	}
	return nil
}
