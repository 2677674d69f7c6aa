package releases

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/delivery"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// site returns a release that delivers the files of an image to a claim. Without files, it records no delivery, as plain manifests and the
// revisions of 0.4.
func (a *app) site(image, upload string, files delivery.Inventory) releaseapi.Request {
	request := a.request(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: site, annotations: {compose.shoal.io/source: path ./site}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`, fmt.Sprintf(`
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, labels: {compose.shoal.io/project: app}}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}, annotations: {shoal.io/sync: '[{"volume":"site","path":"data","from":"files"}]'}},
    spec: {containers: [{name: main, image: %s}],
      volumes: [{name: site, persistentVolumeClaim: {claimName: site}}, {name: files, image: {reference: %s}}]}}}}`, image, upload))
	if files == nil {
		return request
	}
	claims := apitest.Must(admin.CoreV1().PersistentVolumeClaims(a.namespace).List(a.Context(), metav1.ListOptions{}))(a.T)
	planner := delivery.NewPlanner(claims.Items, nil, time.Now())
	for i := range slices.Backward(request.Manifests) {
		var object unstructured.Unstructured
		apitest.Must(0, object.UnmarshalJSON(request.Manifests[i].Object))(a.T)
		for _, use := range delivery.Uses(delivery.PodOf(&object)) {
			planner.Offer(use, delivery.Offer{Files: files, Checkout: "laptop"})
		}
		request.Manifests[i].Object = apitest.Must(json.Marshal(apitest.Must(&object, planner.Stamp(&object))(a.T)))(a.T)
	}
	return request
}

func TestRevertedFilesAreANewDelivery(t *testing.T) {
	a := newApp(t)
	var last int64
	// The pods and the claim must have the same step, with a higher order than all before.
	wantStep := func(after, upload string, deleted ...string) {
		t.Helper()
		web := apitest.Must(admin.AppsV1().Deployments(a.namespace).Get(t.Context(), "web", metav1.GetOptions{}))(t)
		claim := apitest.Must(admin.CoreV1().PersistentVolumeClaims(a.namespace).Get(t.Context(), "site", metav1.GetOptions{}))(t)
		step := apitest.Must(delivery.ReadSteps(web.Spec.Template.Annotations))(t)["site/data"]
		recorded := delivery.ReadLedger(claim.Annotations)["data"]
		if step.Order <= last || step.Order != recorded.Order || recorded.Source != "image "+upload || !slices.Equal(step.Delete, deleted) {
			t.Errorf("after %s, the step is %+v, and the claim has %+v; the last order was %d", after, step, recorded, last)
		}
		if step.Revert != (after == "an undo" || after == "a rollback") {
			t.Errorf("after %s, the step is %+v", after, step)
		}
		last = step.Order
	}
	deploy := func(request releaseapi.Request, want releaseapi.State) *releaseapi.Release {
		_, result := a.send(request)
		return a.finish(result.Release, want)
	}
	first := delivery.Inventory{"index.html": {}}
	deploy(a.site("good", "one", first), releaseapi.Good)
	deploy(a.site("good", "two", delivery.Inventory{"index.html": {}, "invoice.pdf": {}, "photo.jpg": {Class: delivery.Data}}), releaseapi.Good)
	wantStep("a release", "two")

	undo := releaseapi.UndoRequest{Release: "app"}
	plan := apitest.Must(a.PlanUndo(t.Context(), undo))(t)
	a.wantPlan(plan, "what the services wrote stays", "deletes from the volume: ./site/invoice.pdf", "as data: ./site/photo.jpg")
	a.finish(apitest.Must(a.CommitUndo(t.Context(), undo, plan))(t).Release, releaseapi.Good)
	wantStep("an undo", "one", "invoice.pdf")
	if again := apitest.Must(a.Plan(t.Context(), "app", a.site("good", "one", first)))(t); !again.UpToDate {
		t.Errorf("the files of that revision would be deployed again: %+v", again.Changes)
	}

	failed := deploy(a.site("bad", "three", delivery.Inventory{"index.html": {}, "broken.conf": {}}), releaseapi.RolledBack)
	apitest.WantTexts(t, fmt.Sprint(failed.Warnings), "deletes from the volume: ./site/broken.conf")
	wantStep("a rollback", "one", "broken.conf", "invoice.pdf")
	partial := releaseapi.Request{Untouched: []releaseapi.Ref{{APIVersion: "apps/v1", Kind: "Deployment", Name: "web"}}}
	for _, object := range apitest.Must(a.Current(t.Context(), "app"))(t).Manifests {
		partial.Manifests = append(partial.Manifests, releaseapi.Manifest{Object: object})
	}
	apitest.Must(a.Plan(t.Context(), "app", partial))(t)

	plan, result := a.send(a.site("good", "four", nil))
	a.wantPlan(plan, "no file of ./site is deleted")
	a.finish(result.Release, releaseapi.Good)
	wantStep("a release without a ledger", "four")
	a.wantPlan(apitest.Must(a.PlanUndo(t.Context(), undo))(t), "the files of ./site that only the present revision has stay in the volume")
}

// `peer up -o yaml` asks no cluster, so its manifests have no order. A node would ignore their files after an ordered delivery.
func TestPrintedManifestsAreANewDelivery(t *testing.T) {
	a := newApp(t)
	dir := filepath.Join(t.TempDir(), "app")
	project := a.composeProject(dir, `services: {web: {image: good, pull_policy: never, volumes: ["./app.conf:/app.conf"]}}`)
	write := func(name, text string) {
		apitest.Must(0, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))(t)
	}
	order := func() (order int64) {
		web := apitest.Must(admin.AppsV1().Deployments(a.namespace).Get(t.Context(), "web", metav1.GetOptions{}))(t)
		for _, step := range apitest.Must(delivery.ReadSteps(web.Spec.Template.Annotations))(t) {
			order = step.Order
		}
		return order
	}
	write("app.conf", "one")
	a.run(deploying(project), true)
	first := order()

	write("app.conf", "two")
	var printed bytes.Buffer
	printing := deploying(project)
	printing.Output = "yaml"
	apitest.Must(0, printing.Run(t.Context(), &connect.Source{}, stdio.Streams{Out: &printed, Err: io.Discard}))(t)
	write("printed.yaml", printed.String())
	project.File = []string{filepath.Join(dir, "printed.yaml")}
	project.ProjectName = "app"
	a.run(deploying(project), true, "web: ./app.conf changed")
	if second := order(); first == 0 || second <= first {
		t.Errorf("the order was %d, and is %d", first, second)
	}
}
