package controllers

import (
	"context"
	"errors"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/kubernetes/pkg/apis/core"
	kubeoptions "k8s.io/kubernetes/pkg/kubeapiserver/options"
	"k8s.io/kubernetes/pkg/registry/core/rangeallocation"
	portallocation "k8s.io/kubernetes/pkg/registry/core/service/portallocator/controller"

	"shoal/internal/testkit/polling"
)

// brokenRegistry is a record of node ports that cannot be read.
type brokenRegistry struct{ rangeallocation.RangeRegistry }

func (brokenRegistry) Get() (*core.RangeAllocation, error) { return nil, errors.New("no quorum") }

// TestRepairStopsWithItsContext: upstream's loop retries for half a minute, which would delay a leader change and a peer's shutdown.
func TestRepairStopsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	client := fake.NewClientset()
	ports := portallocation.NewRepair(repairPeriod, client.CoreV1(), client.EventsV1(), kubeoptions.DefaultServiceNodePortRange,
		cancelableRegistry{brokenRegistry{}, ctx})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		concurrently(untilDone(ports.RunUntil))(ctx)
	}()
	cancel()
	select {
	case <-ended:
	case <-time.After(polling.Timeout()):
		t.Error("it goes on")
	}
}
