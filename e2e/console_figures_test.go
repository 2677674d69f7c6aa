//go:build figures

package e2e

import (
	"context"
	"fmt"
	"testing"

	"github.com/chromedp/cdproto/network"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestFiguresOfThePage logs those of docs/benchmarks.md.
func TestFiguresOfThePage(t *testing.T) {
	c := &console{cluster: openCluster(t, 3), page: openBrowser(t)}
	c.serveUI(t)
	troubleIsMade(t, c)
	for _, line := range []network.Conditions{{}, {}, {Latency: 300, DownloadThroughput: 1e6 / 8, UploadThroughput: 1e6 / 8}} {
		bytes, milliseconds := c.firstView(t, line, "What runs where")
		t.Logf("first view with a latency of %v ms: %d bytes, %d ms", line.Latency, bytes, milliseconds)
	}
	create := func(from, to int) {
		group, ctx := errgroup.WithContext(t.Context())
		group.SetLimit(32)
		for i := from; i < to; i++ {
			group.Go(func() error { return c.createGated(ctx, fmt.Sprintf("app-%d-", i/5)) })
		}
		if err := group.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	create(8, 4900)
	c.page.open(t, c.link())
	c.page.press(t, "Pods")
	c.page.shows(t, "4,900 pods")
	c.page.run(t, `performance.clearMeasures()`)
	create(4900, 5000)
	c.page.shows(t, "5,000 pods")
	t.Log("100 changes among 5,000 pods, ms:", c.page.run(t, `performance.getEntriesByName("rows").map(e => Math.round(e.duration))`))
	c.page.keys(t, "/")
	c.page.run(t, `(window.took = [], addEventListener("input", () => {
		const begun = performance.now();
		setTimeout(() => requestAnimationFrame(() => took.push(Math.round(document.body.offsetTop + performance.now() - begun))));
	}, true))`)
	for _, key := range "app-999" {
		c.page.keys(t, string(key))
		c.page.run(t, `new Promise(done => setTimeout(done, 200))`)
	}
	c.page.shows(t, "5 of 5,000 pods")
	t.Log("each key of a filter until its frame, ms:", c.page.run(t, "took"))
}

// createGated makes a pod that never runs.
func (c *cluster) createGated(ctx context.Context, prefix string) error {
	_, err := c.client.CoreV1().Pods("shop").Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: prefix}, Spec: corev1.PodSpec{
		SchedulingGates: []corev1.PodSchedulingGate{{Name: "example.com/never"}}, Containers: []corev1.Container{{Name: "main", Image: testImage}},
	}}, metav1.CreateOptions{})
	return err
}
