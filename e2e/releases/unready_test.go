package releases

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/api/apitest"
)

// onText collects output, and calls do for each write that contains a text.
type onText struct {
	written strings.Builder
	text    string
	do      func()
}

func (w *onText) Write(p []byte) (int, error) {
	if strings.Contains(string(p), w.text) {
		w.do()
	}
	return w.written.Write(p)
}

// `peer restart` returns when the new pod has started, which is before its Deployment is available.
func TestUnchangedReleaseGetsTimeToRecover(t *testing.T) {
	a := newApp(t)
	project := a.composeProject(t.TempDir(), "services: {web: {image: good, pull_policy: never}}")
	a.run(deploying(project), true)
	setAvailable := func(replicas int32) {
		deployments := admin.AppsV1().Deployments(a.namespace)
		d := apitest.Must(deployments.Get(t.Context(), "web", metav1.GetOptions{}))(t)
		d.Status.AvailableReplicas = replicas
		apitest.Must(deployments.UpdateStatus(t.Context(), d, metav1.UpdateOptions{}))(t)
	}
	setAvailable(0)

	dryRun := deploying(project)
	dryRun.DryRun = true
	if out := a.run(dryRun, true, "not ready: deployment/web"); strings.Contains(out, "Waiting up to") {
		t.Errorf("a dry run waits:\n%s", out)
	}

	impatient := deploying(project)
	impatient.Timeout = time.Second
	a.run(impatient, false, "Waiting up to 1s", "not ready: deployment/web", "revision 1 is not ready any more")

	out := &onText{text: "Waiting up to 30s", do: func() { setAvailable(1) }}
	err := deploying(project).Run(t.Context(), &connect.Source{}, stdio.Streams{Out: out, Err: out})
	if err != nil || strings.Contains(out.written.String(), "not ready") {
		t.Errorf("the command returned %v:\n%s", err, &out.written)
	}
	apitest.WantTexts(t, out.written.String(), "No changes", "Revision 1 of release")

	setAvailable(0)
	out = &onText{text: "Waiting up to 30s", do: func() {
		a.patch("deployments/web", `{"spec":{"template":{"spec":{"containers":[{"name":"web","image":"slow"}]}}}}`)
	}}
	a.wantError(deploying(project).Run(t.Context(), &connect.Source{}, stdio.Streams{Out: out, Err: out}), "revision 1 is not ready any more")
	a.want("deployments/web", imagePath, "slow")
}
