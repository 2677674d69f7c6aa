package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	releaseclient "shoal/cli/client/releases"
	"shoal/internal/rules/reclaim"
	"shoal/internal/testkit/polling"
	"shoal/peer/diagnose/answer"
	"shoal/peer/health/alerts"
	"shoal/peer/wire/releaseapi"
)

// TestReleasesAndUndo covers what needs nodes and leaders. Package e2e/releases covers the API.
func TestReleasesAndUndo(t *testing.T) {
	c := openCluster(t, 3)
	awaitStatus(t, c.Peers[0], "all shards have three voters", settledOn(9, 3))
	for _, one := range []struct {
		name string
		run  func(*testing.T, *cluster)
	}{
		{"a crashing release is rolled back without a failed request", crashingReleaseRollsBack},
		{"a StatefulSet loses its broken pod", statefulSetReleaseRollsBack},
		{"a rollback grants nothing", rollbackGrantsNothing},
		{"a released volume survives being bound again", releasedVolumeIsBoundAgain},
		{"a deleted namespace returns with its data", deletedNamespaceReturns},
		{"kept volumes have a budget", keptVolumesHaveABudget},
		{"a killed peer leaves all or none", killedPeerLeavesAllOrNone},
	} {
		t.Run(one.name, func(t *testing.T) { one.run(t, c) })
	}
}

// releasesOf is a client of one peer; user is impersonated unless it is empty.
func (c *cluster) releasesOf(t *testing.T, peer int, namespace, user string) *releaseclient.Client {
	t.Helper()
	config, err := c.Config(peer)
	must(t, err)
	config.Impersonate.UserName = user
	client, err := releaseclient.New(config, namespace)
	must(t, err)
	return client
}

func releaseRequest(t *testing.T, manifests string) (request releaseapi.Request) {
	t.Helper()
	for text := range strings.SplitSeq(manifests, "\n---\n") {
		data, err := yaml.YAMLToJSON([]byte(text))
		must(t, err)
		if string(data) != "null" {
			request.Manifests = append(request.Manifests, releaseapi.Manifest{Object: data})
		}
	}
	return request
}

// sendRelease commits manifests as the release app, and returns the error of the wait.
func sendRelease(t *testing.T, client *releaseclient.Client, want releaseapi.State, manifests ...string) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*soon)
	defer cancel()
	request := releaseRequest(t, strings.Join(manifests, "\n---\n"))
	var plan *releaseapi.Result
	polling.Until(t, often, soon, "the plan is accepted", func(ctx context.Context) (err error) { // a new binding takes a moment
		plan, err = client.Plan(ctx, "app", request)
		return err
	})
	result, err := client.Commit(ctx, "app", request, plan)
	must(t, err)
	release, err := client.Wait(ctx, result.Release, nil)
	if release.State != want {
		t.Fatalf("revision %d is %s, want %s: %v; waiting for %q", release.Revision, release.State, want, err, release.Waiting)
	}
	return err
}

func versionConfig(name, version string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s, labels: {part: app}}, data: {version: %q}}", name, version)
}

// crashing replaces the server of a web manifest with a container that exits after two seconds.
func crashing(manifest string) string {
	return strings.Replace(manifest, `args: [serve, "8080"]`, `command: [sh, -c, "echo the database password is missing; sleep 2; exit 3"]`, 1)
}

func crashingReleaseRollsBack(t *testing.T, c *cluster) {
	ns := c.namespace(t, "release-crash")
	client := c.releasesOf(t, 1, ns, "")
	service := "{apiVersion: v1, kind: Service, metadata: {name: api}, spec: {selector: {app: api}, ports: [{port: 80, targetPort: 8080}]}}"
	must(t, sendRelease(t, client, releaseapi.Good, web("api", 2, "one"), web("worker", 1, "one"), service, versionConfig("config", "1")))
	address, before := c.serviceIP(t, ns, "api"), identities(c.readyPods(t, soon, ns, "app=worker", 1))
	c.answers(t, "the first version answers", c.Peers[0].Host, address, "one")
	user := c.keepAsking(t, "the Service", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		_, err := c.Peers[0].Host.Fetch(ctx, "http://"+address+"/")
		return err
	})
	begun := time.Now()
	// The worker has no probe, so its new pod is ready until it exits.
	worker, _, _ := strings.Cut(crashing(web("worker", 1, "two")), "        readinessProbe:")
	err := sendRelease(t, client, releaseapi.RolledBack, crashing(web("api", 2, "two")), worker, service, versionConfig("config", "2"))
	failed, _ := errors.AsType[*releaseclient.FailedError](err)
	workload := failed.Release.Failure.Workload
	t.Logf("rolled back and ready after %s", time.Since(begun))
	user.end(t, "during a failed release")
	cause := []string{workload.String(), "code 3", "the database password is missing", "rolled back to revision 1"}
	wants(t, err.Error(), cause...)
	wants(t, c.says(t, "releases", "-n", ns, "app"), append(cause, "RolledBack")...)
	c.eventSays(t, ns, workload.Name, "ReleaseFailed", "Revision 2 of release app")
	c.releaseAlertIs(t, ns, "RolledBack")
	wants(t, c.kubectl(t, "-n", ns, "get", "configmap", "config", "-o", "jsonpath={.data}"), `"1"`)
	if after := identities(c.readyPods(t, soon, ns, "app=worker", 1)); after != before {
		t.Errorf("the good pod was replaced:\n%s\n%s", before, after)
	}

	must(t, sendRelease(t, client, releaseapi.Good, web("api", 2, "two"), service))
	c.releaseAlertIs(t, ns, "")
	c.answers(t, "the third revision answers", c.Peers[0].Host, address, "two")
	c.refused(t, "", []string{"NotFound"}, "-n", ns, "get", "deployment", "worker")
	wants(t, c.says(t, "undo", "-n", ns, "release/app", "--yes"), "create  deployment/worker", "Revision 4 of release app is ready")
	c.answers(t, "the first version answers again", c.Peers[0].Host, address, "one")
}

// releaseAlertIs waits for the reason of a namespace's alert ShoalReleaseFailed; "" is no alert.
func (c *cluster) releaseAlertIs(t *testing.T, ns, want string) {
	t.Helper()
	polling.Until(t, often, soon, "the release's alert is "+want, func(ctx context.Context) error {
		var list struct{ Items []alerts.Condition }
		data, err := c.client.CoreV1().RESTClient().Get().AbsPath(answer.Path + "conditions").DoRaw(ctx)
		if err = errors.Join(err, yaml.Unmarshal(data, &list)); err != nil {
			return err
		}
		got := ""
		for _, condition := range list.Items {
			if condition.Alert == alerts.ReleaseFailed && condition.Namespace == ns {
				got = condition.Reason
			}
		}
		if got != want {
			return fmt.Errorf("the conditions are %+v", list.Items)
		}
		return nil
	})
}

// https://github.com/kubernetes/kubernetes/issues/67250
func statefulSetReleaseRollsBack(t *testing.T, c *cluster) {
	client := c.releasesOf(t, 0, c.namespace(t, "release-stateful"), "")
	must(t, sendRelease(t, client, releaseapi.Good, statefulSet("db", 2)))
	broken := strings.Replace(statefulSet("db", 2), `args: [serve, "8080"]`, `command: [sh, -c, "echo corrupt; exit 1"]`, 1)
	wants(t, sendRelease(t, client, releaseapi.RolledBack, broken).Error(), "statefulset/db", "pod db-1", "corrupt")
}

func rollbackGrantsNothing(t *testing.T, c *cluster) {
	ns := c.namespace(t, "release-rights")
	grant := `{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: grant},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}, subjects: [{kind: User, name: ann}]}`
	must(t, sendRelease(t, c.releasesOf(t, 0, ns, ""), releaseapi.Good, web("web", 1, "one"), grant))
	c.kubectl(t, "-n", ns, "delete", "rolebinding", "grant")
	c.kubectl(t, "-n", ns, "create", "rolebinding", "ann", "--clusterrole=admin", "--user=ann") // the default roles include releases
	ann := c.releasesOf(t, 2, ns, "ann")
	wants(t, sendRelease(t, ann, releaseapi.RollbackFailed, crashing(web("web", 1, "two"))).Error(), "rolebinding/grant", "not currently held")
	_, err := ann.PlanUndo(t.Context(), releaseapi.UndoRequest{})
	wants(t, fmt.Sprint(err), "not currently held")
	c.refused(t, "", []string{"NotFound"}, "-n", ns, "get", "rolebinding", "grant")
}

var undoClasses = []string{"local", "replicated"}

// writeVolumes gives a pod of each class a volume with a file, and returns the PersistentVolumes.
func (c *cluster) writeVolumes(t *testing.T, ns string) map[string]string {
	volumes := map[string]string{}
	for _, class := range undoClasses {
		c.apply(t, ns, replicatedClaim(class, class, "16Mi", "")+holder(class, ""))
		c.in(t, ns, class, "echo rows >/data/table; sync")
		volumes[class] = c.kubectl(t, "-n", ns, "get", "pvc", class, "-o", "jsonpath={.spec.volumeName}")
	}
	return volumes
}

func releasedVolumeIsBoundAgain(t *testing.T, c *cluster) {
	ns := c.namespace(t, "rebind")
	for class, volume := range c.writeVolumes(t, ns) {
		c.kubectl(t, "patch", "pv", volume, "-p", `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
		c.kubectl(t, "-n", ns, "delete", "pod/"+class, "pvc/"+class)
		c.kubectl(t, "wait", "pv/"+volume, "--for=jsonpath={.status.phase}=Released", "--timeout=60s")
		c.kubectl(t, "patch", "pv", volume, "-p", `{"spec":{"persistentVolumeReclaimPolicy":"Delete","claimRef":{"uid":null}}}`)
		c.apply(t, ns, replicatedClaim(class, class, "16Mi", "volumeName: "+volume)+holder(class, ""))
		wants(t, c.in(t, ns, class, "cat /data/table"), "rows")
	}
}

// deletedNamespaceReturns begins with the default of keep-deleted.
func deletedNamespaceReturns(t *testing.T, c *cluster) {
	ns := c.namespace(t, "undeleted")
	secret := "{apiVersion: v1, kind: Secret, metadata: {name: env}, stringData: {password: hunter2}}"
	must(t, sendRelease(t, c.releasesOf(t, 0, ns, ""), releaseapi.Good, web("web", 1, "one"), keeper("db", 1), secret))
	volumes := c.writeVolumes(t, ns)
	c.kubectl(t, "delete", "namespace", ns)
	for _, volume := range volumes {
		c.kubectl(t, "wait", "pv/"+volume, "--for=jsonpath={.status.phase}=Released", "--timeout=60s")
	}
	wants(t, c.says(t, "undo", "namespace/"+ns, "--yes"), "secret/env", "persistentvolumeclaim/data-db-0", "Done.")
	for _, class := range undoClasses {
		wants(t, c.in(t, ns, class, "cat /data/table"), "rows")
	}
	wants(t, c.in(t, ns, "db-0", "cat /data/starts"), "start\nstart")
	wants(t, c.kubectl(t, "-n", ns, "get", "secret", "env", "-o", "jsonpath={.data.password}"), "aHVudGVyMg==")
	c.readyPods(t, soon, ns, "app=web", 1)
	wants(t, c.says(t, "releases", "-n", ns), "Good")

	deleteKeptVolumes(t, c)

	c.kubectl(t, "-n", ns, "delete", "pod/local", "pvc/local", "pod/replicated", "pvc/replicated")
	c.says(t, "set", "keep-deleted", "off")
	c.kubectl(t, "wait", "pv/"+volumes["local"], "pv/"+volumes["replicated"], "--for=delete", "--timeout=90s")
}

// deleteKeptVolumes deletes the objects of two kept local volumes. Only the one with the policy Delete loses its directory.
func deleteKeptVolumes(t *testing.T, c *cluster) {
	ns := c.namespace(t, "kept-volumes")
	for _, policy := range []string{"Delete", "Retain"} {
		name := strings.ToLower(policy)
		c.apply(t, ns, replicatedClaim(name, "local", "16Mi", "")+holder(name, ""))
		c.in(t, ns, name, "echo rows >/data/table")
		volume := c.kubectl(t, "-n", ns, "get", "pvc", name, "-o", "jsonpath={.spec.volumeName}")
		directory := c.kubectl(t, "get", "pv", volume, "-o", "jsonpath={.spec.local.path}")
		c.kubectl(t, "-n", ns, "delete", "pod/"+name, "pvc/"+name)
		polling.Until(t, often, soon, "the node holds the volume", func(ctx context.Context) error {
			if pv, err := c.client.CoreV1().PersistentVolumes().Get(ctx, volume, metav1.GetOptions{}); err != nil || !reclaim.Held(pv) {
				return errors.Join(err, errNotYet)
			}
			return nil
		})
		c.kubectl(t, "patch", "pv", volume, "-p", fmt.Sprintf(`{"spec":{"persistentVolumeReclaimPolicy":%q}}`, policy))
		c.kubectl(t, "delete", "pv", volume, "--timeout=60s")
		if _, err := os.Stat(directory); errors.Is(err, os.ErrNotExist) != (policy == "Delete") {
			t.Errorf("the directory of a deleted volume with the policy %s: %v", policy, err)
		}
	}
}

// keptVolumesHaveABudget creates and deletes three claims under a quota of one. The first volume goes, with its data.
func keptVolumesHaveABudget(t *testing.T, c *cluster) {
	ns := c.namespace(t, "kept-budget")
	c.says(t, "set", "keep-deleted", "1h")
	defer c.says(t, "set", "keep-deleted", "off")
	c.kubectl(t, "-n", ns, "create", "quota", "claims", "--hard=persistentvolumeclaims=1")
	var volumes, directories []string
	for _, name := range []string{"first", "second", "third"} {
		c.kubectl(t, "-n", ns, "wait", "resourcequota/claims", "--for=jsonpath={.status.used.persistentvolumeclaims}=0", "--timeout=60s")
		c.apply(t, ns, replicatedClaim(name, "local", "16Mi", "")+holder(name, ""))
		c.in(t, ns, name, "echo rows >/data/table")
		volume := c.kubectl(t, "-n", ns, "get", "pvc", name, "-o", "jsonpath={.spec.volumeName}")
		volumes = append(volumes, volume)
		directories = append(directories, c.kubectl(t, "get", "pv", volume, "-o", "jsonpath={.spec.local.path}"))
		c.kubectl(t, "-n", ns, "delete", "pod/"+name, "pvc/"+name)
		c.kubectl(t, "wait", "pv/"+volume, "--for=jsonpath={.status.phase}=Released", "--timeout=60s")
	}
	c.kubectl(t, "wait", "pv/"+volumes[0], "--for=delete", "--timeout=60s")
	for i, directory := range directories {
		if _, err := os.Stat(directory); errors.Is(err, os.ErrNotExist) != (i == 0) {
			t.Errorf("the directory of volume %d: %v", i+1, err)
		}
	}
	wants(t, c.kubectl(t, "-n", ns, "get", "events"), "KeptVolumeOverBudget")
}

func killedPeerLeavesAllOrNone(t *testing.T, c *cluster) {
	const objects = 40
	ns := c.namespace(t, "release-kills")
	manifests := func(version string) (all []string) {
		for i := range objects {
			all = append(all, versionConfig(fmt.Sprint("c", i), version))
		}
		return all
	}
	must(t, sendRelease(t, c.releasesOf(t, 0, ns, ""), releaseapi.Good, manifests("first")...))
	// The kills are spread over the time that a commit takes on this machine.
	var took time.Duration
	for round := range 6 {
		victim, version := round%3, fmt.Sprint("v", round)
		client, request := c.releasesOf(t, victim, ns, ""), releaseRequest(t, strings.Join(manifests(version), "\n---\n"))
		client.RetryFor = 0
		plan, err := client.Plan(t.Context(), "app", request)
		must(t, err)
		begun, sent := time.Now(), make(chan error, 1)
		go func() { _, err := client.Commit(t.Context(), "app", request, plan); sent <- err }()
		if round == 0 {
			must(t, <-sent)
			took = time.Since(begun)
			continue
		}
		time.Sleep(took * time.Duration(round) / 5) // wall time: varies the instant of the kill
		must(t, c.Peers[victim].KillProcess())
		if err = <-sent; err != nil && !errors.Is(err, releaseclient.ErrUnknownOutcome) {
			t.Errorf("the commit failed with: %v", err)
		}
		c.back(t, c.Peers[victim])
		versions := map[string]int{}
		var current *releaseapi.Release
		polling.Until(t, often, soon, "the release is readable and good", func(ctx context.Context) (err error) {
			if current, err = client.Get(ctx, "app", 0); err != nil || current.State != releaseapi.Good {
				return errors.Join(err, errNotYet)
			}
			list, err := c.clientWithin(t, victim, requestTimeout).CoreV1().ConfigMaps(ns).List(ctx, metav1.ListOptions{LabelSelector: "part=app"})
			if err != nil {
				return err
			}
			for _, config := range list.Items {
				versions[config.Data["version"]]++
			}
			return nil
		})
		recorded := current.Committed.After(begun)
		if len(versions) != 1 || (versions[version] == objects) != recorded || err == nil && !recorded {
			t.Fatalf("round %d: the versions are %v, revision %d is from %s, and the commit returned %v",
				round, versions, current.Revision, current.Committed, err)
		}
		t.Logf("round %d: applied %v, acknowledged %v", round, recorded, err == nil)
	}
}
