package releases

import (
	"context"
	"encoding/json"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"shoal/peer/wire/releaseapi"
)

// In the methods for previews, the namespace of the client is the parent.

func previewCall[T any](ctx context.Context, c *Client, request func() *rest.Request) (value *T, err error) {
	err = c.retry(ctx, func() error {
		value, err = decode[T](request().Timeout(writeTimeout).Do(ctx))
		return err
	})
	return value, err
}

// OpenPreview creates or renews a preview. The error is apierrors.IsConflict while the preview is being deleted.
func (c *Client) OpenPreview(ctx context.Context, body releaseapi.PreviewRequest, dryRun bool) (*releaseapi.OpenedPreview, error) {
	data, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	return previewCall[releaseapi.OpenedPreview](ctx, c, func() *rest.Request {
		request := c.request(http.MethodPost, releaseapi.Previews).SetHeader("Content-Type", "application/json").Body(data)
		if dryRun {
			request.Param("dryRun", metav1.DryRunAll)
		}
		return request
	})
}

// Preview returns the preview in a namespace. The error is apierrors.IsNotFound if there is none.
func (c *Client) Preview(ctx context.Context, namespace string) (*releaseapi.Preview, error) {
	return previewCall[releaseapi.Preview](ctx, c, func() *rest.Request { return c.request(http.MethodGet, releaseapi.Previews, namespace) })
}

// DeletePreview begins the deletion of the preview in a namespace. The error is apierrors.IsNotFound if there is none.
func (c *Client) DeletePreview(ctx context.Context, namespace string) error {
	_, err := previewCall[releaseapi.Preview](ctx, c, func() *rest.Request { return c.request(http.MethodDelete, releaseapi.Previews, namespace) })
	return err
}

// Previews lists the previews, the one that expires first at the front.
func (c *Client) Previews(ctx context.Context) ([]releaseapi.Preview, error) {
	list, err := previewCall[releaseapi.PreviewList](ctx, c, func() *rest.Request { return c.request(http.MethodGet, releaseapi.Previews) })
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}
