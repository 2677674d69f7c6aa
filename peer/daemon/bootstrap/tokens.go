package bootstrap

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/mesh/membership"
	"shoal/peer/pki/kube"
)

// tokensEvery is how often HideTokens looks for join tokens that are stored with their secret, unless the membership changes.
const tokensEvery = 10 * time.Minute

// HideTokens replaces the secrets of join tokens from before an upgrade by hashes. It returns when ctx is done.
func HideTokens(ctx context.Context, members *membership.Membership, client kubernetes.Interface, log *slog.Logger) {
	changes := members.Subscribe(ctx)
	again := time.NewTimer(0)
	defer again.Stop()
	done := false
	for {
		select {
		case <-ctx.Done():
			return
		case _, more := <-changes:
			if !more {
				return
			}
		case <-again.C:
			done = false
		}
		pause := tokensEvery
		if !done {
			err := hideTokens(ctx, client)
			done = err == nil
			if !done && ctx.Err() == nil {
				log.Warn("join tokens from before an upgrade still hold their secrets, trying again", "error", err)
				pause = time.Minute
			}
		}
		again.Reset(pause)
	}
}

// hideTokens rewrites each join token that is stored with its secret, so that it holds only the hash.
func hideTokens(ctx context.Context, client kubernetes.Interface) error {
	secrets := client.CoreV1().Secrets(metav1.NamespaceSystem)
	list, err := secrets.List(ctx, metav1.ListOptions{FieldSelector: "type=" + string(corev1.SecretTypeBootstrapToken)})
	if err != nil {
		return fmt.Errorf("list the join tokens: %w", err)
	}
	for i := range list.Items {
		if !kube.Conceal(list.Items[i].Data) {
			continue
		}
		_, err := secrets.Update(ctx, &list.Items[i], metav1.UpdateOptions{})
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			return fmt.Errorf("hide the secret of %s: %w", list.Items[i].Name, err)
		}
	}
	return nil
}
