package manifest

import (
	"slices"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"shoal/internal/rules/rollout"
	"shoal/peer/wire/releaseapi"
)

func manifests(t testing.TB, texts ...string) (all []releaseapi.Manifest) {
	for _, text := range texts {
		data, err := yaml.YAMLToJSON([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, releaseapi.Manifest{Object: data})
	}
	return all
}

var refused = map[string]string{
	`[1]`:                              "not a Kubernetes object",
	`null`:                             "apiVersion and kind are required",
	`{kind: Pod, metadata: {name: a}}`: "apiVersion and kind are required",
	`{apiVersion: v1, kind: List, items: []}`:                                      "separate manifests",
	`{apiVersion: v1, kind: Pod, metadata: {generateName: a-}}`:                    "generateName",
	`{apiVersion: v1, kind: Pod, metadata: {name: ../a}}`:                          "may not contain '/'",
	`{apiVersion: v1/../.., kind: Pod, metadata: {name: a}}`:                       "apiVersion",
	`{apiVersion: ../v1, kind: Pod, metadata: {name: a}}`:                          "apiVersion",
	`{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: bank}}`:            "one namespace",
	`{apiVersion: v1, kind: Namespace, metadata: {name: bank}}`:                    "one namespace",
	`{apiVersion: v1, kind: Namespace, metadata: {name: shop}}`:                    "no namespaced objects",
	`{apiVersion: v1, kind: Secret, metadata: {name: a}, type: shoal.io/release}`:  "record of a release",
	`{apiVersion: v1, kind: Secret, metadata: {name: a}, stringData: {PIN: 1234}}`: "stringData.PIN must be a string",
	// https://github.com/carvel-dev/kapp/issues/333: the Job was gone before its result was read.
	`{apiVersion: batch/v1, kind: Job, metadata: {name: a}, spec: {ttlSecondsAfterFinished: 0}}`: "at least 60",
}

func TestParseRefuses(t *testing.T) {
	for text, want := range refused {
		_, problems := Parse("shop", manifests(t, text))
		if len(problems) != 1 || !strings.Contains(problems.Error(), want) || !apierrors.IsInvalid(problems) ||
			strings.Contains(problems.Error(), "1234") {
			t.Errorf("%s: %v, want %q", text, problems, want)
		}
	}
}

func TestParseNormalizesAndSorts(t *testing.T) {
	set, problems := Parse("shop", manifests(t,
		`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, uid: x, resourceVersion: "5", annotations: null}, status: {replicas: 1}}`,
		`{apiVersion: apps/v1, kind: Deployment, metadata: {name: api, annotations: {shoal.io/on-failure: rollback}}}`,
		`{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}}`,
		`{apiVersion: v1, kind: Secret, metadata: {name: env}, data: {a: eA==, b: eA==}, stringData: {b: "$y", empty: null}}`,
		`{apiVersion: v1, kind: Namespace, metadata: {name: shop}}`,
	))
	var got []string
	for _, o := range slices.Concat(set.Cluster, set.Objects) {
		got = append(got, o.GetNamespace()+" "+o.Ref().String()+" "+o.GetAnnotations()[rollout.OnFailure]+string(o.GetUID())+o.GetResourceVersion())
	}
	want := []string{" namespace/shop ", "shop secret/env ", "shop ingress/web ", "shop deployment/api rollback", "shop deployment/web report"}
	if problems != nil || !slices.Equal(got, want) {
		t.Fatalf("got %q, %v", got, problems)
	}
	if secret := set.Objects[0]; secret.Text("data", "a") != "eA==" || secret.Text("data", "b") != "JHk=" || secret.Object["stringData"] != nil {
		t.Errorf("the Secret is %v", secret.Object)
	}
}

func FuzzParse(f *testing.F) {
	for text := range refused {
		f.Add([]byte(manifests(f, text)[0].Object))
	}
	f.Add([]byte(`{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"a","annotations":7},"spec":{"containers":[{"image":"x"}]}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		set, problems := Parse("shop", []releaseapi.Manifest{{Object: data}})
		if len(set.Objects) == 0 == (len(problems) == 0) {
			t.Fatalf("%d objects and %d problems", len(set.Objects), len(problems))
		}
		for _, o := range set.Objects {
			Images(set.Objects)
			if o.GetNamespace() != "shop" || Compare(o.Unstructured, o.DeepCopy()).Action != releaseapi.Unchanged {
				t.Errorf("accepted %v", o.Object)
			}
		}
	})
}

func object(t *testing.T, text string) *unstructured.Unstructured {
	o := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte(text), o); err != nil {
		t.Fatal(err)
	}
	return o
}

func TestCompareNamesFields(t *testing.T) {
	before := `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, generation: 1}, status: {replicas: 1}, spec: {replicas: 1,
  template: {spec: {containers: [{name: main, image: v1, args: [a], env: [{name: A, value: "1"}, {name: B, value: "2"}]}]}}}}`
	const container = "spec.template.spec.containers[main]"
	for _, c := range []struct {
		old, new, fields string
		restarts         bool
	}{
		{"generation: 1}, status: {replicas: 1}", "generation: 2}", "", false},
		{"spec: {replicas: 1", "spec: {replicas: 2", "spec.replicas", false},
		{"generation: 1", "labels: {a: b}", "metadata.labels.a", false},
		{"image: v1, args: [a]", "image: v2, args: [b]", container + ".args " + container + ".image", true},
		{`{name: A, value: "1"}`, `{name: C, value: "1"}`, container + ".env[A] " + container + ".env[C]", true},
		{`{name: A, value: "1"}, {name: B, value: "2"}`, `{name: B, value: "2"}, {name: A, value: "1"}`, container + ".env", true},
	} {
		change := Compare(object(t, before), object(t, strings.Replace(before, c.old, c.new, 1)))
		if strings.Join(change.Fields, " ") != c.fields || change.Restarts != c.restarts ||
			(change.Action == releaseapi.Unchanged) != (c.fields == "") {
			t.Errorf("%s: %+v", c.new, change)
		}
	}
}

func TestCompareSaysThatTheOnlyWriterStopsFirst(t *testing.T) {
	const before = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {replicas: 1,
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 25%, maxUnavailable: 25%}}, template: {spec: {
    containers: [{name: main, image: v1, volumeMounts: [{name: data}]}], volumes: [{name: data, persistentVolumeClaim: {claimName: rows}}]}}}}`
	for _, c := range []struct{ old, new, reason string }{
		{"", "", "it is the only writer of the claim rows"},
		{"maxSurge: 25%", "maxSurge: 1", ""},
		{"replicas: 1", "replicas: 2", ""},
		{"{name: data}", "{name: data, readOnly: true}", ""},
		{"{name: db}", `{name: db, annotations: {shoal.io/concurrent-writers: "true"}}`, ""},
	} {
		change := Compare(object(t, before), object(t, strings.Replace(strings.Replace(before, "image: v1", "image: v2", 1), c.old, c.new, 1)))
		if change.Reason != c.reason || change.Downtime != (c.reason != "") {
			t.Errorf("%s: %+v", c.new, change)
		}
	}
}

func TestImagesOfContainersAndVolumes(t *testing.T) {
	cron := object(t, `{apiVersion: batch/v1, kind: CronJob, spec: {jobTemplate: {spec: {template: {spec: {
  initContainers: [{image: b}], containers: [{image: a}, {image: b}], volumes: [{image: {reference: c}}]}}}}}}`)
	if got := Images([]Object{{Unstructured: cron}}); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Errorf("got %q", got)
	}
}
