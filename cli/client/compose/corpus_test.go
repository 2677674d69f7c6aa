package compose_test

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/diff"
	"k8s.io/kubernetes/pkg/api/legacyscheme"

	"shoal/cli/client/compose"
)

const corpusDir = "testdata/corpus"

// releasedConversions are those that hack/test/record-corpus.sh stores.
var releasedConversions = []string{"0.5/admin", "0.5/edit", "0.6/admin", "0.6/edit", "0.7/admin", "0.7/edit"}

// stored has the objects of a release with the API's defaults, by "KIND/NAME".
type stored map[string]runtime.Object

func (s stored) add(t *testing.T, manifest []byte) {
	t.Helper()
	object, kind, err := legacyscheme.Codecs.UniversalDeserializer().Decode(manifest, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	legacyscheme.Scheme.Default(object)
	s[kind.Kind+"/"+object.(metav1.Object).GetName()] = object
}

func (s stored) jobs() (names []string) {
	for name, object := range s {
		if _, is := object.(*batchv1.Job); is {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// recorded returns what a released client has made of a project.
func (p corpusProject) recorded(t *testing.T, conversion string) stored {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(corpusDir, p.name+".txt"))
	objects := stored{}
	for line := range strings.Lines(string(text)) {
		if conversions, manifest, _ := strings.Cut(line, " "); slices.Contains(strings.Split(conversions, ","), conversion) {
			objects.add(t, []byte(manifest))
		}
	}
	if len(objects.jobs()) == 0 {
		t.Fatalf("no Job is recorded (%v): give the project one, and run hack/test/record-corpus.sh", err)
	}
	return objects
}

// convertOver converts a project in a cluster that has a release. Its pods are on the node a.
func convertOver(in compose.Input, old stored) *compose.Result {
	in.Cluster.Claims = slices.Clone(in.Cluster.Claims)
	for _, object := range old {
		switch o := object.(type) {
		case *corev1.PersistentVolumeClaim:
			in.Cluster.Claims = append(in.Cluster.Claims, *o)
		case *corev1.Service:
			in.Cluster.NamespaceServices = append(in.Cluster.NamespaceServices, *o)
		}
		if workload, is := compose.WorkloadOf(object); is {
			workload.Nodes = []string{"a"}
			in.Cluster.Workloads = append(in.Cluster.Workloads, workload)
		}
	}
	return compose.Convert(in)
}

// deployOver is convertOver for a project that needs no consent, except to the losses at some mount points.
func deployOver(t *testing.T, in compose.Input, old stored, consent ...string) (stored, *compose.Result) {
	t.Helper()
	result := convertOver(in, old)
	isExpected := slices.EqualFunc(result.Losses, consent, func(loss compose.Finding, target string) bool {
		return strings.Contains(loss.Message, " "+target+" ")
	})
	if err := result.Err(); err != nil || !isExpected || len(result.Migrations) > 0 {
		t.Fatalf("the deployment is refused, or needs consent: %v %v %v", err, result.Losses, result.Migrations)
	}
	checkResult(t, result)
	objects := stored{}
	for _, object := range result.Objects {
		manifest, err := object.Manifest()
		if err != nil {
			t.Fatal(err)
		}
		objects.add(t, manifest)
	}
	return objects, result
}

// essence returns the part of an object whose change restarts pods, runs a Job, or is refused by the API.
func essence(object runtime.Object) any {
	switch o := object.(type) {
	case *appsv1.Deployment:
		return []any{o.Spec.Selector, o.Spec.Replicas, o.Spec.Template}
	case *appsv1.DaemonSet:
		return []any{o.Spec.Selector, o.Spec.Template}
	case *batchv1.Job:
		return o.Spec
	case *batchv1.CronJob:
		return []any{o.Spec.Schedule, o.Spec.TimeZone, o.Spec.JobTemplate.Spec.Template}
	case *corev1.Secret:
		return o.Data
	case *corev1.PersistentVolumeClaim:
		return o.Spec
	case *corev1.Service:
		return []any{o.Spec.Type, o.Spec.ClusterIP, o.Spec.Selector, o.Spec.Ports}
	}
	return nil
}

func wantNoDisruption(t *testing.T, old, next stored, freeServices *int64) {
	t.Helper()
	for name, before := range old {
		if after := next[name]; after == nil {
			t.Errorf("%s is removed", name)
		} else if !equality.Semantic.DeepEqual(essence(before), essence(after)) {
			t.Errorf("%s changes:\n%s", name, diff.Diff(essence(before), essence(after)))
		}
	}
	var services int64
	for name, after := range next {
		if _, isService := after.(*corev1.Service); old[name] == nil && isService {
			services++
		} else if old[name] == nil {
			t.Errorf("%s is created", name)
		}
	}
	if freeServices != nil && services > *freeServices {
		t.Errorf("%d new Services exceed the quota", services)
	}
}

// undisturbed returns the objects of a release without those that the project's file says this version changes. No Job is among these.
func (p corpusProject) undisturbed(objects stored) stored {
	objects = maps.Clone(objects)
	maps.DeleteFunc(objects, func(_ string, object runtime.Object) bool {
		switch o := object.(type) {
		case *appsv1.Deployment:
			return p.Restarts[o.Name] != ""
		case *batchv1.CronJob:
			return p.Restarts[o.Name] != ""
		case *corev1.PersistentVolumeClaim:
			return slices.Contains(p.NewClaims, o.Annotations[compose.SourceAnnotation])
		}
		return false
	})
	return objects
}

// wantRestarts checks that the stated restarts happen, and that the plan gives their reasons.
func (p corpusProject) wantRestarts(t *testing.T, old, next stored, result *compose.Result) {
	t.Helper()
	for service, reason := range p.Restarts {
		pods := func(objects stored) any {
			return essence(cmp.Or(objects["Deployment/"+service], objects["CronJob/"+service]))
		}
		if pods(next) == nil || equality.Semantic.DeepEqual(pods(old), pods(next)) {
			t.Errorf("%s does not restart", service)
		}
		if !slices.ContainsFunc(result.Findings, func(f compose.Finding) bool {
			return strings.HasPrefix(f.Key+".", "services."+service+".") && strings.Contains(f.Message, reason)
		}) {
			t.Errorf("the plan does not say of %s: %q: %v", service, reason, result.Findings)
		}
	}
}

func wantAllJobsRun(t *testing.T, old, next stored) {
	t.Helper()
	if len(next.jobs()) == 0 || slices.ContainsFunc(next.jobs(), func(name string) bool { return old[name] != nil }) {
		t.Errorf("a changed release has the Jobs %v after %v", next.jobs(), old.jobs())
	}
}

// Docker Compose has re-created unchanged containers after its own upgrades: https://github.com/docker/compose/issues/11335
func TestUnchangedProjectsStayUnchanged(t *testing.T) {
	for _, project := range readCorpus(t, corpusDir) {
		for _, conversion := range *cmp.Or(project.DeployedBy, &releasedConversions) {
			t.Run(project.name+"/"+conversion, func(t *testing.T) {
				old := project.recorded(t, conversion)
				// With peers of version 0.6, every role knows what an administrator knows.
				in := project.input(t, "admin")
				if len(project.Refusals) > 0 {
					wantRefusals(t, convertOver(in, old), project.Refusals...)
					return
				}
				next, result := deployOver(t, in, old, project.Losses...)
				project.wantRestarts(t, old, next, result)
				wantNoDisruption(t, project.undisturbed(old), project.undisturbed(next), in.Cluster.FreeServices)
				if again, _ := deployOver(t, in, next); !equality.Semantic.DeepEqual(next, again) {
					t.Errorf("a second deployment changes the release:\n%s", diff.Diff(next, again))
				}
				if strings.HasSuffix(conversion, "/edit") {
					wantWarnings(t, result, project.Warnings...)
					withOldPeers, _ := deployOver(t, project.input(t, "edit"), old, project.Losses...)
					wantNoDisruption(t, project.undisturbed(old), project.undisturbed(withOldPeers), nil)
				}

				name := in.Project.ServiceNames()[0]
				service := in.Project.Services[name]
				service.Environment = types.MappingWithEquals{"EDITED": new("1")}
				in.Project.Services[name] = service
				changed, _ := deployOver(t, in, old, project.Losses...)
				wantAllJobsRun(t, old, changed)
				changed, _ = deployOver(t, in, next)
				wantAllJobsRun(t, next, changed)
			})
		}
	}
}

func wantWarnings(t *testing.T, result *compose.Result, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !slices.ContainsFunc(result.Findings, func(f compose.Finding) bool {
			return f.Severity == compose.Warning && strings.Contains(f.Message, part)
		}) {
			t.Errorf("no warning has %q: %v", part, result.Findings)
		}
	}
}

func corpusProjectNamed(t *testing.T, name string) corpusProject {
	t.Helper()
	projects := readCorpus(t, corpusDir)
	return projects[slices.IndexFunc(projects, func(p corpusProject) bool { return p.name == name })]
}

// A team with clients of both versions must not run its Jobs at each change of the client. That cannot hold where the clients' pods differ.
func TestNewJobsHaveTheNamesOfTheLastRelease(t *testing.T) {
	last := releasedConversions[len(releasedConversions)-2]
	for _, project := range readCorpus(t, corpusDir) {
		if slices.Contains(*cmp.Or(project.DeployedBy, &releasedConversions), last) && len(project.Restarts) == 0 {
			fresh, _ := deployOver(t, project.input(t, "admin"), nil)
			if want := project.recorded(t, last).jobs(); !slices.Equal(fresh.jobs(), want) {
				t.Errorf("%s has the Jobs %v, want %v", project.name, fresh.jobs(), want)
			}
		}
	}
}

// The hash of version 0.5 does not cover a network's name.
func TestChangedNetworkRunsTheJobs(t *testing.T) {
	project := corpusProjectNamed(t, "dnsrr")
	upgraded, _ := deployOver(t, project.input(t, "admin"), project.recorded(t, "0.5/admin"))
	project.text += "networks: {default: {name: backend}}"
	changed, _ := deployOver(t, project.input(t, "admin"), upgraded)
	wantAllJobsRun(t, upgraded, changed)
}

func TestUncheckedKeysAreRefusedWhileTheyAreNew(t *testing.T) {
	project := corpusProjectNamed(t, "unchecked")
	wantRefusals(t, compose.Convert(project.input(t, "admin")), append(project.Refusals, "/srv/data differs from node to node")...)
}

func wantRefusals(t *testing.T, result *compose.Result, parts ...string) {
	t.Helper()
	err := result.Err()
	for _, want := range parts {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("no refusal has %q: %v", want, err)
		}
	}
}

// A new image restarts a service anyway, so the service then gets what a conversion without the cluster's facts has left out.
func TestNewImageCompletesThePlacement(t *testing.T) {
	project := corpusProjectNamed(t, "mixed-nodes")
	in := project.input(t, "admin")
	for name := range in.Images {
		in.Images[name] = corpusImage("newer")
	}
	fresh, _ := deployOver(t, in, nil)
	updated, _ := deployOver(t, in, project.recorded(t, "0.5/edit"))
	wantNoDisruption(t, fresh, updated, nil)
}

func TestHostPathStaysOnItsNodeWhenANodeJoins(t *testing.T) {
	project := corpusProjectNamed(t, "one-node")
	project.Cluster.Nodes = append(project.Cluster.Nodes, compose.Node{Name: "b", Architecture: "amd64"})
	old := project.recorded(t, "0.5/admin")
	next, result := deployOver(t, project.input(t, "admin"), old)
	wantNoDisruption(t, old, next, nil)
	if !strings.Contains(fmt.Sprint(result.Findings), "stays on the node a") {
		t.Errorf("the plan does not name the node: %v", result.Findings)
	}
}
