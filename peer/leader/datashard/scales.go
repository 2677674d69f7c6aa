package datashard

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"shoal/placement"
)

// scaleTimeout bounds one read of a scale subresource.
const scaleTimeout = 5 * time.Second

// ScaleReader returns the desired replicas of a custom resource.
type ScaleReader func(ctx context.Context, of placement.Scaled) (int32, error)

// NewScaleReader returns a reader that uses the API.
func NewScaleReader(config *rest.Config) (ScaleReader, error) {
	kinds, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return nil, err
	}
	objects, err := dynamic.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, of placement.Scaled) (int32, error) {
		version, err := schema.ParseGroupVersion(of.APIVersion)
		if err != nil {
			return 0, err
		}
		served, err := kinds.ServerResourcesForGroupVersion(of.APIVersion)
		if err != nil {
			return 0, err
		}
		names := map[string]bool{}
		for i := range served.APIResources {
			names[served.APIResources[i].Name] = true
		}
		which := slices.IndexFunc(served.APIResources, func(r metav1.APIResource) bool { return r.Kind == of.Kind && !strings.Contains(r.Name, "/") })
		if which < 0 {
			return 0, fmt.Errorf("there is no kind %s in %s", of.Kind, of.APIVersion)
		}
		resource := version.WithResource(served.APIResources[which].Name)
		if !names[resource.Resource+"/scale"] {
			return 0, fmt.Errorf("%s does not implement the scale subresource", resource.GroupResource())
		}
		scale, err := objects.Resource(resource).Namespace(of.Namespace).Get(ctx, of.Name, metav1.GetOptions{}, "scale")
		switch {
		case err != nil:
			return 0, err
		case scale.GetUID() != of.UID:
			return 0, fmt.Errorf("%s %q, which controls pods, does not exist", of.Kind, of.Name)
		}
		replicas, _, err := unstructured.NestedInt64(scale.Object, "spec", "replicas")
		return int32(replicas), err
	}, nil
}

// scales reads the scale subresources that plans need. It reads in the background, because turns must not wait.
type scales struct {
	read ScaleReader // nil reads nothing

	reads   sync.WaitGroup
	mu      sync.Mutex
	reading map[placement.Scaled]bool
	news    map[placement.Scaled]placement.Scale
}

// request starts each read that is not running yet, and calls ready after each.
func (s *scales) request(ctx context.Context, wanted []placement.Scaled, ready func()) {
	if len(wanted) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, of := range wanted {
		if s.read == nil || s.reading[of] {
			continue
		}
		if s.reading == nil {
			s.reading, s.news = map[placement.Scaled]bool{}, map[placement.Scaled]placement.Scale{}
		}
		s.reading[of] = true
		s.reads.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, scaleTimeout)
			defer cancel()
			var scale placement.Scale
			var err error
			if scale.Replicas, err = s.read(ctx, of); err != nil {
				scale = placement.Scale{Wrong: err.Error()}
			}
			s.mu.Lock()
			delete(s.reading, of)
			s.news[of] = scale
			s.mu.Unlock()
			ready()
		})
	}
}

// deliver gives the view the results since the last call.
func (s *scales) deliver(view *placement.View) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for of, scale := range s.news {
		view.LearnScale(of, scale)
	}
	clear(s.news)
}
