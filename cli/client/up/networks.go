package up

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
)

// composeServices returns the Services of all Compose projects.
func (t *target) composeServices(ctx context.Context) (services []*corev1.Service, err error) {
	list, err := t.api.CoreV1().Services("").List(ctx, metav1.ListOptions{LabelSelector: compose.ProjectLabel})
	if err != nil {
		return nil, err
	}
	for i := range list.Items {
		services = append(services, &list.Items[i])
	}
	return services, nil
}
