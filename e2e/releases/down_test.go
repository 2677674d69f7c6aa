package releases

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/cli/client/up"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// composeProject writes a Compose file into a directory, and returns the flags that select it.
func (a *app) composeProject(dir, file string) up.Project {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		a.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(file), 0o644); err != nil {
		a.Fatal(err)
	}
	project := up.Project{File: []string{dir}, Namespace: a.namespace, Consent: stdio.Consent{Yes: true}}
	project.Kubeconfig = apitest.Must(cluster.Kubeconfig())(a.T)
	return project
}

func deploying(project up.Project) *up.Command {
	return &up.Command{Project: project, Timeout: time.Minute}
}

// claimNames returns the claims that are not being deleted, without the hashes in their names.
func (a *app) claimNames() string {
	var names []string
	for _, claim := range apitest.Must(admin.CoreV1().PersistentVolumeClaims(a.namespace).List(a.Context(), metav1.ListOptions{}))(a.T).Items {
		if name, _, _ := strings.Cut(claim.Name, "-"); claim.DeletionTimestamp == nil {
			names = append(names, name)
		}
	}
	return strings.Join(names, " ")
}

func TestDownDeletesTheVolumesThatDockerWould(t *testing.T) {
	a := newApp(t)
	dir := filepath.Join(t.TempDir(), "shop")
	file := func(mounts, volumes string) up.Project {
		project := a.composeProject(dir, `{services: {app: {image: good, pull_policy: never, volumes: ["./photos:/photos", /anonymous, "cache:/cache",
  "keep:/keep", "late:/late"`+mounts+`]}}, volumes: {cache: {}, `+volumes+`}}`)
		project.Allow = []string{"empty-volume"}
		return project
	}
	a.run(deploying(file(`, "old:/old", "skipped:/skipped"`, "old: {}, skipped: {}, keep: {}, late: {}")), true)
	project := file("", "keep: {external: true}, late: {}")
	a.run(deploying(project), true)
	a.run(&up.DownCommand{Project: project}, true)

	// A request that names no claims, as from a client that cannot read the files.
	plan := apitest.Must(a.Plan(t.Context(), "shop", releaseapi.Request{Remove: true, RemoveClaims: true}))(t)
	a.wantPlan(plan, "delete persistentvolumeclaim/late", "keep persistentvolumeclaim/keep", "keep persistentvolumeclaim/old",
		"stores the bind mount")

	project = file(`, "skipped:/skipped"`, "skipped: {}, keep: {external: true}, late: {external: true}") // it is not deployed
	a.run(&up.DownCommand{Project: project, Volumes: true}, true, "--all-volumes")
	if got := a.claimNames(); got != "keep late old photos" {
		t.Errorf("--volumes has left %q", got)
	}
	a.run(&up.DownCommand{Project: project, AllVolumes: true}, true)
	if got := a.claimNames(); got != "keep late" {
		t.Errorf("--all-volumes has left %q", got)
	}
}

func TestDownWaitsForItsPods(t *testing.T) {
	a := newApp(t)
	a.up(database("db", "v1"), claim("rows", "1Gi"), claim("borrowed", "1Gi"))
	a.replicaSet("db", "db-1", 1)
	a.asController().create(`{apiVersion: v1, kind: ServiceAccount, metadata: {name: pods}}`)
	pod := func(name, metadata, claim string) {
		a.asController().create(writing(`{apiVersion: v1, kind: Pod, metadata: {`+metadata+` name: `+name+`},
  spec: {nodeName: dead, serviceAccountName: pods, containers: [{name: main, image: v1}]}}`, claim))
	}
	pod("db-1-a", "ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: db-1, controller: true, uid: "+
		a.get("replicasets/db-1", uidPath)+"}],", "rows")
	pod("visitor", "", "borrowed")
	plan, result := a.send(releaseapi.Request{Remove: true, RemoveClaims: true})
	a.wantPlan(plan, "delete persistentvolumeclaim/rows", "keep persistentvolumeclaim/borrowed (pod visitor uses it")

	var seen []string
	t.Cleanup(func() { skew.Store(0) })
	err := a.WaitUntilGone(t.Context(), result.Release, func(r releases.Progress) {
		switch seen = append(seen, strings.Join(append(r.Waiting, r.Warnings...), "; ")); len(seen) {
		case 1:
			a.asController().delete("pods/db-1-a") // the garbage collector's part
		case 2:
			skew.Store(int64(2 * corev1.DefaultTerminationGracePeriodSeconds * time.Second))
		}
	})
	if waiting := "pod/db-1-a to stop; persistentvolumeclaim/rows to be deleted"; err != nil || len(seen) != 3 || seen[0] != waiting ||
		seen[1] != waiting || !strings.Contains(seen[2], "may still run on node dead") {
		t.Errorf("the wait saw %q, and returned %v", seen, err)
	}
}

func TestProjectOfAnotherOriginNeedsConsent(t *testing.T) {
	a := newApp(t)
	root := t.TempDir()
	checkout := func(dir, service, remote string) up.Project {
		project := a.composeProject(filepath.Join(root, dir, "docker"),
			`services: {`+service+`: {image: good, pull_policy: never}, db: {image: good, pull_policy: never, volumes: ["./data:/data"]}}`)
		for _, args := range [][]string{{"init", "-q"}, {"remote", "add", "origin", remote}} {
			if remote != "" {
				apitest.Must(exec.Command("git", append([]string{"-C", filepath.Join(root, dir)}, args...)...).Output())(t)
			}
		}
		return project
	}
	laptop := checkout("shop", "shop", "git@git.example.com:team/shop.git")
	ci := checkout("builds/17", "store", "https://runner:token123@git.example.com/team/shop")
	archive := checkout("shop-1.2", "store", "")
	blog, localBlog := checkout("blog", "blog", "git@git.example.com:team/blog.git"), checkout("notes", "blog", "")

	// A release without an origin, as version 0.3 has left it, adopts the next.
	request := a.request(configMap("earlier", "1"))
	a.finish(apitest.Must(a.Commit(t.Context(), "docker", request, &releaseapi.Result{Base: "none"}))(t).Release, releaseapi.Good)
	a.run(deploying(laptop), true)
	a.run(deploying(blog), false, "was deployed from git.example.com/team/shop, which is another project", "--allow other-origin", "-p")
	a.run(deploying(localBlog), false, "another project")
	a.run(&up.DownCommand{Project: blog, Volumes: true}, false, "another project")
	a.want("deployments/shop", namePath, "shop")

	a.run(deploying(ci), true)
	if origin := apitest.Must(a.Get(t.Context(), "docker", 0))(t).Origin; origin.Path != "docker" ||
		strings.Join(origin.Repositories, " ") != "git.example.com/team/shop" {
		t.Errorf("the origin is %+v", origin)
	}
	a.run(deploying(archive), true, "No changes")

	a.run(&up.DownCommand{Project: laptop}, true)
	a.run(deploying(blog), false, "another project") // the shop's data is still there
	blog.Allow = []string{"other-origin"}
	a.run(deploying(blog), true, "warning: release docker was deployed from")
	a.run(deploying(laptop), false, "team/blog")
}

func TestDownListsAClaimThatWasReCreated(t *testing.T) {
	a := newApp(t)
	project := a.composeProject(filepath.Join(t.TempDir(), "shop"),
		`{services: {app: {image: good, pull_policy: never, volumes: ["rows:/rows"]}}, volumes: {rows: {}}}`)
	a.run(deploying(project), true)
	claims := admin.CoreV1().PersistentVolumeClaims(a.namespace)
	old := apitest.Must(claims.Patch(t.Context(), "rows", types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{}))(t)
	if err := claims.Delete(t.Context(), "rows", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	meta := metav1.ObjectMeta{Name: "rows", Labels: old.Labels, Annotations: old.Annotations} // as the mover of version 0.6 did
	apitest.Must(claims.Create(t.Context(), &corev1.PersistentVolumeClaim{ObjectMeta: meta, Spec: old.Spec}, metav1.CreateOptions{}))(t)
	a.run(&up.DownCommand{Project: project, Volumes: true}, true, "persistentvolumeclaim/rows (it was re-created outside the release")
	if got := a.claimNames(); got != "rows" {
		t.Errorf("the claims are %q", got)
	}
}
