package e2e

import (
	"context"
	"os"
	"path/filepath"

	"shoal/internal/testkit/polling"
)

// exportAndImport stops a service, and replaces the files of its volume with an export of them.
func (l *lifecycle) exportAndImport() {
	l.awaitRelease()
	w, found := l.anyWriter()
	if !found || *w.Spec.Replicas == 0 || w.broken {
		return
	}
	target := filepath.Join(l.t.TempDir(), []string{"export.tar", "export.tar.zst", "export"}[l.random.IntN(3)])
	l.succeeds("scale -n %s deployment/%s --replicas 0", lifecycleApp, w.Name)
	polling.Until(l.t, often, soon, "the service is stopping", func(ctx context.Context) error {
		pods, err := l.api().CoreV1().Pods(lifecycleApp).List(ctx, w.selector())
		for i := 0; err == nil && i < len(pods.Items); i++ {
			if pods.Items[i].DeletionTimestamp == nil {
				err = errNotYet
			}
		}
		return err
	})
	l.succeeds("volume export %s/%s %s", lifecycleApp, w.claim, target)
	if _, err := os.Stat(filepath.Join(target, "rows")); filepath.Ext(target) == "" && err != nil {
		l.t.Fatalf("the export is not what the service sees: %v", err)
	}
	l.succeeds("volume import %s/%s %s --replace", lifecycleApp, w.claim, target)
	l.succeeds("scale -n %s deployment/%s --replicas 1", lifecycleApp, w.Name)
}
