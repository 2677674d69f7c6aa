package up

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/cli/client/compose"
	"shoal/internal/rules/composepod"
	"shoal/placement"
)

// Version 0.4 recorded no file names, so the first deletion after an upgrade depends on its image.
func TestDeliveredFilesAreReadFromTheirImage(t *testing.T) {
	l := newLaptop(t)
	l.write("compose.yaml", `services: {web: {image: a, pull_policy: never, volumes: ["./html:/html"]}}`)
	for _, name := range []string{"index.html", "docs/old.html", ".git/HEAD"} {
		l.write("html/"+name, name)
	}
	l.up(Command{})
	s := l.prepare(Command{})
	must(s.pack(t.Context(), compose.Convert(compose.Input{Project: s.project}).Uploads))
	if len(s.packed) != 1 {
		t.Fatalf("the uploads are %v", s.packed)
	}
	for reference, upload := range s.packed {
		local, pushed := must(upload.selection.Files(upload.source)), must(s.registry.Files(t.Context(), reference, compose.UploadedFile))
		if want := []string{"docs/old.html", "index.html"}; !slices.Equal(local, want) || !slices.Equal(pushed, want) {
			t.Errorf("the directory has %q and its image %q, want %q", local, pushed, want)
		}
	}
}

func TestMovedDataGoesToANodeThatCanRunItsPods(t *testing.T) {
	view := placement.NewView()
	for i, kind := range []string{"small", "large", "full", "arm", "cordoned", "down"} {
		node := corev1.Node{Spec: corev1.NodeSpec{Unschedulable: kind == "cordoned"}}
		node.Name = kind
		node.Labels = map[string]string{"amd64": fmt.Sprint(kind != "arm"), corev1.LabelHostname: kind}
		if kind != "full" {
			node.Status.Allocatable = corev1.ResourceList{corev1.ResourcePods: resource.MustParse("2")}
		}
		node.Status.Capacity = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("1" + strings.Repeat("0", i))}
		if kind != "down" {
			node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		}
		view.Upsert(&node)
	}
	project := func(claim string) (services []*corev1.PodTemplateSpec) {
		for i, selector := range []map[string]string{nil, {"amd64": "true"}} {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			template := &corev1.PodTemplateSpec{Spec: corev1.PodSpec{NodeSelector: selector, Volumes: []corev1.Volume{{VolumeSource: source}}}}
			template.Labels = map[string]string{composepod.ServiceLabel: fmt.Sprint(claim, i)}
			services = append(services, template)
		}
		return services
	}
	for _, c := range []struct{ claim, want string }{{"one", "large"}, {"two", "small"}, {"two", "small"}, {"three", ""}} {
		if got, err := largestNode(view, "shop", project(c.claim)); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: the node is %q, %v", c, got, err)
		}
	}
}
