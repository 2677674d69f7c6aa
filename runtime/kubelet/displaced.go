package kubelet

import (
	"context"
	"encoding/json"
	"errors"
	"io"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/podexec"
	"shoal/internal/rules/delivery"
)

// Deliveries reaches the files that deliveries have displaced in a pod's claims. volumes.Manager implements it.
type Deliveries interface {
	Displaced(ctx context.Context, pod *corev1.Pod, below, id string, restore bool) ([]delivery.Displaced, error)
	Yield(ctx context.Context, pod *corev1.Pod, name string) error
}

// serveDisplaced reveals no content. The API server has checked that the caller may create pods, whose deliveries can change the same files.
func (o operation) serveDisplaced(ctx context.Context, out io.Writer) error {
	switch {
	case o.deliveries == nil || out == nil:
		return errors.New("the node delivers no files, or the request lacks the standard output")
	case o.Op == podexec.Yield:
		return o.deliveries.Yield(ctx, o.pod, o.Path)
	}
	files, err := o.deliveries.Displaced(ctx, o.pod, o.Path, o.ID, o.Op == podexec.RestoreDisplaced)
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(files)
}
