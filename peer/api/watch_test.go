package api_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"shoal/internal/testkit/polling"
)

func configMap(namespace, name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
}

func TestWatch(t *testing.T) {
	namespace(t, "watched")
	maps := admin.CoreV1().ConfigMaps("watched")
	list := must(maps.List(t.Context(), metav1.ListOptions{}))(t)
	w := must(maps.Watch(t.Context(), metav1.ListOptions{ResourceVersion: list.ResourceVersion}))(t)
	defer w.Stop()
	object := must(maps.Create(t.Context(), configMap("watched", "a"), metav1.CreateOptions{}))(t)
	object.Data = map[string]string{"key": "value"}
	must(maps.Update(t.Context(), object, metav1.UpdateOptions{}))(t)
	if err := maps.Delete(t.Context(), "a", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	last := ""
	for _, want := range []watch.EventType{watch.Added, watch.Modified, watch.Deleted} {
		event := nextEvent(t, w)
		got := event.Object.(*corev1.ConfigMap)
		if event.Type != want || got.Name != "a" || got.ResourceVersion <= last {
			t.Errorf("event %s %s at %s after %s, want %s", event.Type, got.Name, got.ResourceVersion, last, want)
		}
		last = got.ResourceVersion
	}
}

func nextEvent(t *testing.T, w watch.Interface) watch.Event {
	t.Helper()
	select {
	case event, ok := <-w.ResultChan():
		if !ok {
			t.Fatal("the watch ended")
		}
		return event
	case <-time.After(polling.Timeout()):
		t.Fatal("no event")
	}
	return watch.Event{}
}

// TestWatchList checks streaming lists, which informers of this Kubernetes version use instead of a list request.
func TestWatchList(t *testing.T) {
	namespace(t, "streamed")
	for i := range 3 {
		must(admin.CoreV1().ConfigMaps("streamed").Create(t.Context(), configMap("streamed", fmt.Sprint("m", i)), metav1.CreateOptions{}))(t)
	}
	yes := true
	w := must(admin.CoreV1().ConfigMaps("streamed").Watch(t.Context(), metav1.ListOptions{
		SendInitialEvents: &yes, AllowWatchBookmarks: true, ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan,
	}))(t)
	defer w.Stop()
	added := 0
	for {
		event := nextEvent(t, w)
		if event.Type == watch.Added {
			added++
			continue
		}
		if event.Type != watch.Bookmark || event.Object.(*corev1.ConfigMap).Annotations[metav1.InitialEventsAnnotationKey] != "true" {
			t.Fatalf("event %+v", event)
		}
		break
	}
	if added != 3 {
		t.Errorf("%d objects before the bookmark", added)
	}
}

// TestInformers follow objects of all namespaces through both kinds of client.
func TestInformers(t *testing.T) {
	namespace(t, "informed")
	inside := must(kubernetes.NewForConfig(shared.Server.Loopback()))(t)
	for name, client := range map[string]kubernetes.Interface{"outside": admin, "inside": inside} {
		ctx, cancel := context.WithCancel(t.Context())
		factory := informers.NewSharedInformerFactory(client, 0)
		lister := factory.Core().V1().ConfigMaps().Lister()
		factory.Start(ctx.Done())
		if !cache.WaitForCacheSync(ctx.Done(), factory.Core().V1().ConfigMaps().Informer().HasSynced) {
			t.Fatalf("%s: not synced", name)
		}
		must(admin.CoreV1().ConfigMaps("informed").Create(ctx, configMap("informed", name), metav1.CreateOptions{}))(t)
		eventually(t, func() error {
			_, err := lister.ConfigMaps("informed").Get(name)
			return err
		})
		cancel()
		factory.Shutdown()
	}
}

func TestChunkedLists(t *testing.T) {
	namespace(t, "chunked")
	maps := admin.CoreV1().ConfigMaps("chunked")
	for i := range 10 {
		must(maps.Create(t.Context(), configMap("chunked", fmt.Sprintf("m%02d", i)), metav1.CreateOptions{}))(t)
	}
	seen, next := map[string]bool{}, ""
	for chunk := 0; ; chunk++ {
		list := must(maps.List(t.Context(), metav1.ListOptions{Limit: 4, Continue: next}))(t)
		for _, item := range list.Items {
			seen[item.Name] = true
		}
		if chunk == 0 {
			if list.RemainingItemCount == nil || *list.RemainingItemCount < 6 {
				t.Errorf("remaining %v", list.RemainingItemCount)
			}
			// A write between two pages must not be visible.
			must(maps.Create(t.Context(), configMap("chunked", "m99"), metav1.CreateOptions{}))(t)
		}
		if next = list.Continue; next == "" {
			break
		}
	}
	if len(seen) != 10 || seen["m99"] {
		t.Errorf("saw %v", seen)
	}
}

// Objects up to etcd's size limit can be stored, listed and watched. Larger ones are refused as by upstream's server.
func TestLargeObjects(t *testing.T) {
	namespace(t, "large")
	pods := admin.CoreV1().Pods("large")
	pod := func(name string, size int) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "image", Args: []string{strings.Repeat("x", size)}}}},
		}
	}
	list := must(pods.List(t.Context(), metav1.ListOptions{}))(t)
	w := must(pods.Watch(t.Context(), metav1.ListOptions{ResourceVersion: list.ResourceVersion}))(t)
	defer w.Stop()
	const size = 1530 << 10
	must(pods.Create(t.Context(), pod("fits", size), metav1.CreateOptions{}))(t)
	if got := nextEvent(t, w).Object.(*corev1.Pod); len(got.Spec.Containers[0].Args[0]) != size {
		t.Errorf("the watch brought %d bytes", len(got.Spec.Containers[0].Args[0]))
	}
	if got := must(pods.List(t.Context(), metav1.ListOptions{}))(t); len(got.Items) != 1 || len(got.Items[0].Spec.Containers[0].Args[0]) != size {
		t.Errorf("the list has %d items", len(got.Items))
	}
	_, err := pods.Create(t.Context(), pod("big", 1537<<10), metav1.CreateOptions{})
	var status apierrors.APIStatus
	if !errors.As(err, &status) || status.Status().Code != http.StatusInternalServerError || err.Error() != "etcdserver: request is too large" {
		t.Errorf("an object beyond the limit: %v", err)
	}
	if _, err = pods.Create(t.Context(), pod("body", 4<<20), metav1.CreateOptions{}); !apierrors.IsRequestEntityTooLargeError(err) {
		t.Errorf("a body beyond upstream's limit: %v", err)
	}
}
