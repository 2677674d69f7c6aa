package api_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// TestDefinedKindsAreLikeOthers defines one kind directly and creates an equal one through the API. The first is usable at once, both end
// up with the same status, and no controller rewrites the first.
func TestDefinedKindsAreLikeOthers(t *testing.T) {
	definitions := must(clientset.NewForConfig(must(shared.Remote("admin", "system:masters"))(t)))(t).ApiextensionsV1().CustomResourceDefinitions()
	defined, made := approvedDefinition(t, "Gear"), approvedDefinition(t, "Cog")
	if err := shared.Server.Define(t.Context(), defined); err != nil {
		t.Fatal(err)
	}
	before := must(definitions.Get(t.Context(), defined.Name, metav1.GetOptions{}))(t)
	if age := time.Since(apihelpers.FindCRDCondition(before, apiextensionsv1.Established).LastTransitionTime.Time); age < 2*time.Second {
		t.Errorf("the kind was established %s ago, so the API sleeps before it creates an object", age)
	}
	eventually(t, func() error { _, err := shared.Kubectl("", "get", "gears"); return err })
	wantTexts(t, kubectl(t, "", "explain", "gear.spec.size"), "How large the widget is.")

	must(definitions.Create(t.Context(), made, metav1.CreateOptions{}))(t)
	settled := func(name string) (status apiextensionsv1.CustomResourceDefinitionStatus, version string) {
		found := must(definitions.Get(context.Background(), name, metav1.GetOptions{}))(t)
		for i := range found.Status.Conditions {
			found.Status.Conditions[i].LastTransitionTime = metav1.Time{}
		}
		found.Status.AcceptedNames = apiextensionsv1.CustomResourceDefinitionNames{}
		return found.Status, found.ResourceVersion
	}
	eventually(t, func() error {
		theirs, _ := settled(made.Name)
		if len(theirs.Conditions) < 3 || theirs.Conditions[1].Status != apiextensionsv1.ConditionTrue {
			return errors.New("the API's controllers have not done with the twin")
		}
		return nil
	})
	time.Sleep(100 * time.Millisecond) // wall time: no controller may rewrite the first meanwhile
	theirs, _ := settled(made.Name)
	ours, version := settled(defined.Name)
	if len(ours.Conditions) != len(theirs.Conditions) || version != before.ResourceVersion {
		t.Errorf("version %s was %s, its status is %+v, its twin's %+v", version, before.ResourceVersion, ours, theirs)
	}
	for _, want := range theirs.Conditions {
		if !slices.Contains(ours.Conditions, want) {
			t.Errorf("no condition %+v in %+v", want, ours.Conditions)
		}
	}
}

// approvedDefinition is widgetDefinition for another kind, in a group that needs an approval.
func approvedDefinition(t *testing.T, kind string) *apiextensionsv1.CustomResourceDefinition {
	t.Helper()
	d := &apiextensionsv1.CustomResourceDefinition{}
	if err := yaml.Unmarshal([]byte(widgetDefinition), d); err != nil {
		t.Fatal(err)
	}
	singular := strings.ToLower(kind)
	d.Spec.Group = "machine.k8s.io"
	d.Name = singular + "s." + d.Spec.Group
	d.Annotations = map[string]string{apiextensionsv1.KubeAPIApprovedAnnotation: "https://example.test/approval"}
	d.Spec.Names = apiextensionsv1.CustomResourceDefinitionNames{Plural: singular + "s", Singular: singular, Kind: kind}
	return d
}
