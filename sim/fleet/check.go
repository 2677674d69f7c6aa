package fleet

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/sleep"
)

// Violation is a broken invariant.
type Violation struct {
	Checker string
	At      time.Duration // since the fleet began
	Message string
}

func (v Violation) String() string {
	return fmt.Sprintf("%s: at %.3f s: %s", v.Checker, v.At.Seconds(), v.Message)
}

// storeSample is the store's nodes and pods at one time, as listed through any responsive peer.
type storeSample struct {
	at    time.Time
	nodes []corev1.Node
	pods  []corev1.Pod
}

// sampleEvery is the interval between samples of the store.
const sampleEvery = 2 * time.Second

// watchStore samples the store's nodes and pods, and passes them to the checkers that need them.
func (r *run) watchStore(ctx context.Context) {
	reservations, brake := reservationsCheck{}, brakeCheck{}
	for sleep.For(ctx, sampleEvery) == nil {
		p, err := r.sampleStore(ctx)
		if err != nil {
			continue
		}
		r.capacity(p)
		reservations.check(r, p, r.ledgers())
		brake.check(r, p)
	}
}

func (r *run) sampleStore(ctx context.Context) (storeSample, error) {
	client, err := r.anyClient(ctx)
	if err != nil {
		return storeSample{}, err
	}
	defer closeIdle(client)
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	at := time.Now()
	nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return storeSample{}, err
	}
	pods, err := client.CoreV1().Pods("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return storeSample{}, err
	}
	r.reads.Add(2)
	return storeSample{at, nodes.Items, pods.Items}, nil
}
