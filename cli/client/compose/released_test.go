package compose_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/diff"

	"shoal/cli/client/compose"
)

// releasedDir has projects in the format of the corpus, with what the converters of 0.3 and 0.4 made of them. They are not in the corpus,
// because today's conversion may restart their services. The files are frozen: hack/test/record-corpus.sh does not record them again.
const releasedDir = "testdata/released"

// deployedBy returns the objects that a release has made of a project in releasedDir.
func deployedBy(t *testing.T, release, project string) stored {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(releasedDir, project+".txt"))
	objects := stored{}
	for line := range strings.Lines(string(text)) {
		if conversions, manifest, _ := strings.Cut(line, " "); strings.Contains(conversions, release+"/") {
			objects.add(t, []byte(manifest))
		}
	}
	if len(objects) == 0 {
		t.Fatalf("nothing is recorded of %s for %s (%v)", project, release, err)
	}
	return objects
}

// deployedBy03 returns a cluster that has the claims and workloads of a project in releasedDir. Its Jobs have completed.
func deployedBy03(t *testing.T, project string) (cluster compose.Cluster) {
	t.Helper()
	objects := deployedBy(t, "0.3", project)
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		if claim, is := objects[name].(*corev1.PersistentVolumeClaim); is {
			cluster.Claims = append(cluster.Claims, *claim)
		}
		if workload, is := compose.WorkloadOf(objects[name]); is {
			workload.Completed = workload.JobName != ""
			cluster.Workloads = append(cluster.Workloads, workload)
		}
	}
	return cluster
}

// dataMounts returns the claims, NFS shares and host paths of a release with their subpaths, by SERVICE:TARGET.
func dataMounts(objects stored) map[string]any {
	mounts := map[string]any{}
	for _, object := range objects {
		workload, is := compose.WorkloadOf(object)
		if !is {
			continue
		}
		for _, mount := range workload.Spec.Containers[0].VolumeMounts {
			for _, v := range workload.Spec.Volumes {
				if v.Name == mount.Name && (v.PersistentVolumeClaim != nil || v.NFS != nil || v.HostPath != nil) {
					mounts[workload.Labels[compose.ServiceLabel]+":"+mount.MountPath] = []any{v.VolumeSource, mount.SubPath, mount.ReadOnly}
				}
			}
		}
	}
	return mounts
}

func TestProjectsOfEarlyReleasesKeepTheirData(t *testing.T) {
	for _, project := range readCorpus(t, releasedDir) {
		for _, conversion := range *project.DeployedBy {
			t.Run(project.name+"/"+conversion, func(t *testing.T) {
				release, role, _ := strings.Cut(conversion, "/")
				old, in := deployedBy(t, release, project.name), project.input(t, role)
				var consent []string
				if release != "0.3" { // its copies were read-only
					consent = project.Losses
				}
				next, _ := deployOver(t, in, old, consent...)
				for name, before := range old {
					if strings.HasPrefix(name, "PersistentVolumeClaim/") && !equality.Semantic.DeepEqual(essence(before), essence(next[name])) {
						t.Errorf("%s changes:\n%s", name, diff.Diff(essence(before), essence(next[name])))
					}
				}
				before, after := dataMounts(old), dataMounts(next)
				maps.DeleteFunc(after, func(mount string, _ any) bool { // a writable copy becomes a claim
					return before[mount] == nil && slices.ContainsFunc(project.NewClaims, func(source string) bool {
						return strings.HasSuffix(source, "."+mount[strings.Index(mount, ":")+1:])
					})
				})
				if !equality.Semantic.DeepEqual(before, after) {
					t.Errorf("the mounts change:\n%s", diff.Diff(before, after))
				}
				again, _ := deployOver(t, in, next)
				wantNoDisruption(t, next, again, nil)
			})
		}
	}
}
