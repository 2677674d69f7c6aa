//go:build operators

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
)

// argoApplications are the two ways in which Argo CD applies and compares. Each Application has the name of its namespace and of its file in Git.
var argoApplications = []struct {
	name, syncOptions, compareOptions string
	port                              int // of its LoadBalancer Service
}{
	{"client-side", "[CreateNamespace=true]", "ServerSideDiff=false", 8001},
	{"server-side", "[CreateNamespace=true, ServerSideApply=true]", "ServerSideDiff=true,IncludeMutationWebhook=true", 8002},
}

// argoCDSurvivesNodeLoss has Argo CD sync, prune and self-heal: in a healthy cluster, while the peer whose API it uses is down, and after the node
// that runs all of Argo CD has lost power.
func argoCDSurvivesNodeLoss(t *testing.T) {
	program := compiled(t, "shoal/e2e/testdata/operators/argo-cd/core")
	c := openFor(t, 3, "argocd")
	victim := c.Peers[2]
	c.installArgoCD(t, program, victim)
	url, commit := c.serveGit(t)
	argo := &argoCD{cluster: c, commit: commit}
	revision := argo.push(t, "first", testImage)
	for _, app := range argoApplications {
		c.apply(t, "argocd", fmt.Sprintf(argoApplication, app.name, app.compareOptions, url, app.syncOptions))
	}
	// Self-healing is still off, so that it cannot hide a difference that Shoal's defaults or controllers cause.
	argo.reports(t, "Synced Healthy "+revision)
	for _, app := range argoApplications {
		c.kubectl(t, "-n", "argocd", "patch", "application", app.name, "--type=merge", "-p", `{"spec":{"syncPolicy":{"automated":{"selfHeal":true}}}}`)
	}
	argo.follows(t, "second")

	c.awaitVoters(t)
	must(t, victim.KillProcess())
	argo.heals(t, "second")
	must(t, victim.Boot(t.Context()))
	argo.follows(t, "third")

	c.awaitVoters(t)
	if node := argo.controller(t).Spec.NodeName; node != victim.Name {
		t.Fatalf("the controller has moved to %s before its node was lost", node)
	}
	must(t, c.Cut(victim))
	argo.follows(t, "fourth")
	if argo.controller(t).Spec.NodeName == victim.Name {
		t.Fatal("the controller is still on the lost node")
	}
	must(t, c.Reconnect(victim))
	must(t, victim.Boot(t.Context()))
	c.nodeIs(t, victim.Name, corev1.ConditionTrue)

	// An automatic rollback leaves the spec alone, so Argo CD reports the failure and does not undo the rollback.
	broken := argo.push(t, "broken", "shoal.local/absent:1")
	for _, app := range argoApplications {
		c.becomes(t, app.name, "deployment/web", `{.status.conditions[?(@.type=="shoal.io/RolledBack")].status}`, "True")
	}
	argo.reports(t, "Synced Degraded "+broken)
	for _, app := range argoApplications {
		c.answers(t, "the last good version answers", c.Outside, fmt.Sprintf("%s:%d", c.Peers[0].Address, app.port), "fourth")
	}

	c.does(t, tools.kubectl, "-n", "argocd", "delete", "applications", "--all")
	for _, app := range argoApplications {
		c.becomes(t, app.name, "all,ingresses,httproutes,poddisruptionbudgets", "{.items[*].metadata.name}", "")
	}
}

// installArgoCD installs the core manifests, with all pods on one node. The ApplicationSet controller is left out, and so is the CLI that creates
// the password of Redis.
func (c *cluster) installArgoCD(t *testing.T, program string, on *lab.Peer) {
	t.Helper()
	dir, version := source(t, "github.com/argoproj/argo-cd/v3")
	busybox, err := exec.LookPath("busybox")
	must(t, err)
	content := withLibraries(t, files{"/usr/bin/git": "/usr/bin/git", "/usr/lib/git-core/git-remote-http": "/usr/lib/git-core/git-remote-http"})
	content["/usr/local/bin/argocd"] = program
	content["/usr/bin/git-verify-wrapper.sh"] = filepath.Join(dir, "hack/git-verify-wrapper.sh")
	for _, applet := range []string{"/bin/sh", "/bin/cp", "/bin/ln"} {
		content[applet] = busybox
	}
	c.load(t, "quay.io/argoproj/argocd:"+version, v1.Config{
		Entrypoint: []string{"/usr/local/bin/argocd"}, User: "999", Env: []string{"PATH=/usr/bin:/bin", "HOME=/tmp", "ARGOCD_GPG_ENABLED=false"},
	}, content)
	// Debian's redis-server is a link to redis-check-rdb.
	c.load(t, "shoal.local/redis:debian", v1.Config{Entrypoint: []string{"/redis-server"}},
		withLibraries(t, files{"/redis-server": os.Getenv("SHOAL_UNPACKED") + "/usr/bin/redis-check-rdb"}))

	others := "--selector=kubernetes.io/hostname!=" + on.Name
	c.kubectl(t, "cordon", others)
	c.kubectl(t, "-n", "argocd", "create", "secret", "generic", "argocd-redis", "--from-literal=auth=password")
	c.install(t, "argocd", c.kustomized(t, argoKustomization, filepath.Join(dir, "manifests/core-install")))
	c.readyPods(t, slowly, "argocd", "app.kubernetes.io/name=argocd-application-controller", 1)
	c.kubectl(t, "uncordon", others)
	c.apply(t, "argocd", `
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default}
spec: {sourceRepos: ["*"], destinations: [{server: "*", namespace: "*"}], clusterResourceWhitelist: [{group: "*", kind: "*"}]}
`)
}

// withLibraries adds the shared libraries of the programs.
func withLibraries(t *testing.T, programs files) files {
	t.Helper()
	all := files{}
	for inside, outside := range programs {
		needed, err := exec.CommandContext(t.Context(), "ldd", outside).CombinedOutput()
		if err != nil {
			t.Fatalf("the libraries of %s: %v\n%s", outside, err, needed)
		}
		all[inside] = outside
		for _, library := range regexp.MustCompile(`(/\S+) \(0x`).FindAllStringSubmatch(string(needed), -1) {
			all[library[1]] = library[1]
		}
	}
	return all
}

// argoCD is a cluster whose Argo CD deploys argoApplications from a repository. Each step acts on all of them.
type argoCD struct {
	*cluster
	commit func(texts map[string]string) string
}

// push commits a version of the app, and returns the commit's hash.
func (a *argoCD) push(t *testing.T, version, image string) string {
	t.Helper()
	texts := map[string]string{}
	for _, app := range argoApplications {
		texts[app.name+".yaml"] = os.Expand(read(t, "testdata/operators/argo-cd/app.yaml"), func(key string) string {
			return map[string]string{
				"NAME": app.name, "PORT": fmt.Sprint(app.port), "VERSION": version, "WEB_IMAGE": image, "IMAGE": testImage, "NODE": a.Peers[0].Name,
			}[key]
		})
	}
	return a.commit(texts)
}

// reports waits for a sync status, health and revision, with no condition. Argo CD's conditions are errors and warnings.
func (a *argoCD) reports(t *testing.T, want string) {
	t.Helper()
	for _, app := range argoApplications {
		a.becomes(t, "argocd", "application/"+app.name, "{.status.sync.status} {.status.health.status} {.status.sync.revision}{.status.conditions}", want)
	}
	t.Log("Argo CD reports", want)
}

// follows pushes a version, and requires that Argo CD deploys it, prunes the ConfigMap of the previous version, and then reverts manual changes.
func (a *argoCD) follows(t *testing.T, version string) {
	t.Helper()
	synced := "Synced Healthy " + a.push(t, version, testImage)
	a.reports(t, synced)
	for _, app := range argoApplications {
		a.answers(t, "the new version answers", a.Outside, fmt.Sprintf("%s:%d", a.Peers[0].Address, app.port), version)
		a.becomes(t, app.name, "configmaps", "{.items[?(@.data.version)].metadata.name}", version)
	}
	a.heals(t, version)
	a.reports(t, synced)
}

// heals changes and deletes objects by hand, and waits until they are as in Git again.
func (a *argoCD) heals(t *testing.T, version string) {
	t.Helper()
	for _, app := range argoApplications {
		for _, change := range []string{
			"patch configmap " + version + ` -p {"data":{"version":"manual"}}`, "scale deployment/web --replicas=1", "delete ingress/web --ignore-not-found",
		} {
			polling.Until(t, time.Second, soon, change, func(ctx context.Context) error { // a shard may be electing a leader
				_, err := a.try(ctx, "", tools.kubectl, strings.Fields(change+" -n "+app.name)...)
				return err
			})
		}
	}
	for _, app := range argoApplications {
		a.becomes(t, app.name, "configmap/"+version, "{.data.version}", version)
		a.becomes(t, app.name, "deployment/web", "{.spec.replicas}", "2")
		a.becomes(t, app.name, "ingresses", "{.items[*].metadata.name}", "web")
	}
	t.Log("Argo CD has reverted the manual changes to version", version)
}

// controller is the pod of the application controller, once it is ready.
func (a *argoCD) controller(t *testing.T) corev1.Pod {
	t.Helper()
	return a.readyPods(t, slowly, "argocd", "app.kubernetes.io/name=argocd-application-controller", 1)[0]
}

// argoKustomization also shortens Argo CD's periods, and has it record the health of each object, for the message of a failed test.
const argoKustomization = `
namespace: argocd
images: [{name: public.ecr.aws/docker/library/redis, newName: shoal.local/redis, newTag: debian}]
patches:
- patch: '{$patch: delete, apiVersion: apps/v1, kind: Deployment, metadata: {name: argocd-applicationset-controller}}'
- patch: '[{"op": "remove", "path": "/spec/template/spec/initContainers"}]'
  target: {kind: Deployment, name: argocd-redis}
- patch: |
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: argocd-cm}
    data: {timeout.reconciliation: 10s, timeout.reconciliation.jitter: 0s}
- patch: |
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: argocd-cmd-params-cm}
    data: {controller.self.heal.timeout.seconds: "2", controller.resource.health.persist: "true"}
`

const argoApplication = `
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: %[1]s
  annotations: {argocd.argoproj.io/compare-options: %[2]q}
  finalizers: [resources-finalizer.argocd.argoproj.io]
spec:
  project: default
  source: {repoURL: %[3]q, targetRevision: main, path: ., directory: {include: %[1]s.yaml}}
  destination: {server: "https://kubernetes.default.svc", namespace: %[1]s}
  syncPolicy: {automated: {prune: true}, syncOptions: %[4]s}
`
