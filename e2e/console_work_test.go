package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp/kb"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"shoal/internal/testkit/polling"
)

// The steps of TestConsole that do the daily work in the namespace desk, and end by deleting it.

// longCronJob has the longest name that a CronJob can have.
var longCronJob = "nightly-" + strings.Repeat("x", 44)

// loneImage is imported on one node only.
const loneImage = "shoal.local/lone:1"

const desk = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: cache, emptyDir: {}}]
      containers:
      - name: main
        image: IMAGE
        resources: {requests: {cpu: 50m, memory: 16Mi}, limits: {memory: 64Mi}}
        volumeMounts: [{name: cache, mountPath: /cache}]
---
apiVersion: v1
kind: Pod
metadata: {name: store}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: main
    image: IMAGE
    volumeMounts: [{name: data, mountPath: /data}]
    command:
    - sh
    - -c
    - 'if [ -e /data/ran ]; then seq 2500 | sed "s/^/line /"; exec sleep 3600; fi; touch /data/ran; echo the first run failed; exit 1'
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: CRONJOB}
spec:
  schedule: "0 3 * * *"
  suspend: true
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: IMAGE, command: ["true"]}]}}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    additionalPrinterColumns: [{name: Colour, type: string, jsonPath: .spec.colour}]
`

// get returns a field of an object in the namespace desk.
func (c *console) get(t *testing.T, object, field string) string {
	t.Helper()
	return c.kubectl(t, "-n", "desk", "get", object, "-o", "jsonpath={"+field+"}")
}

// gone waits until kubectl get finds nothing.
func (c *console) gone(t *testing.T, args ...string) {
	t.Helper()
	polling.Until(t, often, soon, fmt.Sprint(args, " is gone"), func(ctx context.Context) error {
		out, err := c.try(ctx, "", tools.kubectl, append([]string{"get", "--ignore-not-found", "-o", "name"}, args...)...)
		if err == nil && out != "" {
			err = errors.New(out)
		}
		return err
	})
}

// confirm checks that the open dialog ignores Enter until the right name is typed, and then submits it.
func (b *tab) confirm(t *testing.T, name string) {
	t.Helper()
	b.reach(t, "Type "+name+" to confirm")
	b.keys(t, name[:len(name)-1]+kb.Enter)
	const state = `[...document.querySelectorAll("dialog button.danger")].map(b => b.ariaDisabled) +
		document.querySelectorAll("dialog button.main").length`
	if got := b.run(t, state); got != "true0" {
		t.Errorf("with a wrong name, want one disabled red button and no green one: %s", got)
	}
	b.keys(t, name[len(name)-1:])
	b.keys(t, kb.Enter)
}

// choose selects an option by pressing its first letter until it is reached. Typing the whole word would depend on the time between keys.
func (b *tab) choose(t *testing.T, control, option string) {
	t.Helper()
	b.reach(t, control)
	polling.Until(t, often, soon, option+" is selected", func(context.Context) error {
		b.keys(t, option[:1])
		if got := b.run(t, "document.activeElement.selectedOptions[0]?.text"); !strings.HasPrefix(got, option) {
			return errors.New(got)
		}
		return nil
	})
}

func resourcesAreListed(t *testing.T, c *console) {
	c.kubectl(t, "create", "namespace", "desk")
	c.deskCreated = time.Now().UTC().Format(time.RFC3339Nano)
	c.apply(t, "desk", strings.NewReplacer("IMAGE", testImage, "CRONJOB", longCronJob).Replace(desk))
	c.kubectl(t, "wait", "crd/widgets.example.com", "--for", "condition=Established")
	c.apply(t, "desk", `{apiVersion: example.com/v1, kind: Widget, metadata: {name: knob}, spec: {colour: ochre}}`)

	c.page.open(t, c.origin+"/ui/#/resources")
	c.page.shows(t, "relay", "Up-to-date")
	c.page.accessible(t, "resources")
	c.page.choose(t, "Namespace filter", "desk")
	c.page.shows(t, "Deployment: 1 object in desk")
	c.page.choose(t, "All kinds", "Widget")
	c.page.press(t, "List")
	c.page.shows(t, "Widget: 1 object in desk", "Colour", "ochre")
	c.page.press(t, "knob")
	c.page.reachEditor(t)
	c.page.retype(t, "colour: ochre", "colour: teal")
	c.page.press(t, "Preview changes")
	c.page.shows(t, "+  colour: teal")
	c.page.press(t, "Apply")
	c.page.shows(t, "Applied.")
	wants(t, c.get(t, "widget/knob", ".spec.colour"), "teal")
	c.page.accessible(t, "editor")

	c.page.kubernetes(t, "Events")
	c.page.shows(t, "Pod desk/app-", "Started")
	c.page.open(t, c.origin+"/ui/#/events?ns=shop&warnings=only")
	if text := c.page.shows(t, "FailedScheduling", "Insufficient memory"); strings.Contains(text, "Pod desk/") || strings.Contains(text, "Started") {
		t.Errorf("the filters pass:\n%s", text)
	}
	c.page.accessible(t, "events")
	c.page.open(t, c.origin+"/ui/#/of/desk/Deployment/app?tab=events")
	if text := c.page.shows(t, "Pod desk/app-", "Started"); strings.Contains(text, "desk/store") {
		t.Errorf("the events of app include another pod's:\n%s", text)
	}
	c.page.open(t, c.origin+"/ui/#/of/shop/Secret/till")
	c.page.press(t, "Show the Secret's data")
	c.page.reachEditor(t)
	wants(t, c.page.run(t, "document.activeElement.value"), "pin: dGhlLXBpbi")
	c.page.open(t, c.origin+"/ui/#/of//ClusterRole/system:basic-user") // cluster-scoped, with a colon
	c.page.shows(t, "ClusterRole system:basic-user", "Preview changes")
	c.page.open(t, c.origin+"/ui/#/of//Node/peer-1?tab=status")
	c.page.shows(t, "Taints", "free of", "MemoryPressure", "Disk of", "Binaries")
	c.page.accessible(t, "node")
}

func concurrentEditIsReported(t *testing.T, c *console) {
	edit := func(old, text string, meanwhile ...string) {
		c.page.reachEditor(t)
		c.page.retype(t, old, text)
		c.kubectl(t, append([]string{"-n", "desk"}, meanwhile...)...)
		c.page.press(t, "Preview changes")
	}
	c.page.open(t, c.origin+"/ui/#/of/desk/Deployment/app?tab=edit")
	c.page.shows(t, "Preview changes", "Restart…")
	edit("revisionHistoryLimit: 10", "revisionHistoryLimit: 7", "scale", "deployment/app", "--replicas", "2")
	c.page.shows(t, "That change is kept", "Changed by someone else", "+  replicas: 2", "+  revisionHistoryLimit: 7")
	c.page.press(t, "Apply")
	c.page.shows(t, "Applied.")
	if got := c.get(t, "deployment/app", ".spec.replicas} {.spec.revisionHistoryLimit"); got != "2 7" {
		t.Errorf("replicas and revisionHistoryLimit are %s, want both changes: 2 7", got)
	}
	edit("replicas: 2", "replicas: 5", "scale", "deployment/app", "--replicas", "1")
	c.page.shows(t, "Conflict: someone else has changed the same lines", "-  replicas: 1\n+  replicas: 5", "Overwrite")
	c.page.accessible(t, "conflict")
	c.page.press(t, "Cancel")
	c.page.press(t, "Discard edits")
	wants(t, c.get(t, "deployment/app", ".spec.replicas"), "1")
}

func workloadsAreOperated(t *testing.T, c *console) {
	c.page.open(t, c.origin+"/ui/#/of/desk/Deployment/app?tab=use")
	c.page.shows(t, "request 0.05 cores", "no limit", "request 16 MiB", "limit 64 MiB", "128 MiB")
	c.page.accessible(t, "metrics")
	first := c.readyPods(t, soon, "desk", "app=app", 1)[0]
	c.page.press(t, "Restart…")
	c.page.shows(t, "restartedAt", "Pod desk/"+first.Name+": the files in emptyDir cache")
	c.page.pressInDialog(t, "Restart")
	c.page.shows(t, "Rolling restart started.")
	c.gone(t, "-n", "desk", "pod/"+first.Name)

	c.kubectl(t, "-n", "desk", "autoscale", "deployment/app", "--min", "1", "--max", "3")
	c.page.press(t, "Scale…")
	c.page.reach(t, "Replicas")
	c.page.keys(t, kb.ArrowUp+kb.Enter)
	c.page.shows(t, "+  replicas: 2", "The HorizontalPodAutoscaler app controls the replica count")
	c.page.accessible(t, "scale")
	c.kubectl(t, "-n", "desk", "delete", "hpa/app")
	c.page.pressInDialog(t, "Scale")
	victim := c.readyPods(t, soon, "desk", "app=app", 2)[0]

	c.page.open(t, c.origin+"/ui/#/of/desk/Pod/"+victim.Name)
	c.page.shows(t, "Deployment app / Pod")
	c.page.press(t, "Delete…")
	c.page.shows(t, "This data will be lost", "emptyDir cache")
	c.page.confirm(t, victim.Name)
	c.page.shows(t, "Restart…")
	c.gone(t, "-n", "desk", "pod/"+victim.Name)

	c.page.open(t, c.origin+"/ui/#/of/desk/CronJob/"+longCronJob)
	c.page.press(t, "Run now…")
	c.page.shows(t, "will be created", "cronjob.kubernetes.io/instantiate: manual")
	c.page.pressInDialog(t, "Run")
	c.page.shows(t, "Job created.")
	job := c.get(t, "jobs", ".items[0].metadata.name")
	c.kubectl(t, "-n", "desk", "wait", "job/"+job, "--for", "condition=Complete", "--timeout", soon.String())
	c.page.open(t, c.origin+"/ui/#/of/desk/Job/"+job)
	c.page.shows(t, "desk / Job")
	c.page.press(t, "Delete…")
	c.page.shows(t, "Also deleted: 1 Pod.")
	c.page.confirm(t, job)
	c.gone(t, "-n", "desk", "pods", "-l", "job-name") // the API's default would orphan the pod
}

func logsAreDownloaded(t *testing.T, c *console) {
	downloads := t.TempDir()
	call(t, c.page, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: downloads})
	c.page.open(t, c.origin+"/ui/#/of/desk/Pod/store?tab=logs")
	c.page.shows(t, "line 2500")
	c.page.press(t, "Download")
	polling.Until(t, often, soon, "the whole log is saved", func(context.Context) error {
		log, err := os.ReadFile(filepath.Join(downloads, "store.log"))
		if lines := strings.Count(string(log), " line "); err == nil && lines != 2500 {
			err = fmt.Errorf("it has %d lines", lines)
		}
		return err
	})
	c.page.reach(t, "Last failure only")
	c.page.keys(t, " ")
	c.page.lacks(t, "line 2500")
	if text := c.page.shows(t, "the first run failed", "[exited with code 1]"); strings.Contains(text, "line 2500") {
		t.Errorf("the previous log has lines of the current container:\n%.500s", text)
	}
}

func clusterStateIsShown(t *testing.T, c *console) {
	key, err := c.Peers[1].Command(t.Context(), "backup", "key", filepath.Join(t.TempDir(), "backup.key"))
	must(t, err)
	place := filepath.Join(c.Dir, "backups")
	must(t, os.Mkdir(place, 0o700))
	c.set(t, "backup-key", strings.Fields(key[strings.Index(key, "age1"):])[0])
	c.set(t, "backup-schedule", "2d")
	c.set(t, "backup-to", place)
	_, err = c.Peers[1].Command(t.Context(), "backup", "create")
	must(t, err)
	c.page.open(t, c.origin+"/ui/#/cluster")
	for _, tab := range [][]string{
		{"Peers and shards", "3 peers", testedVersion, "0 (meta)", "peer-1, peer-2, peer-3"},
		{"Volumes", "desk/data", "64 MiB", "2/2", "blog/data", "local"},
		{"Backups", place, "48h0m0s", ".backup"},
		{"Certificates", "kube-system/shoal-ui", "gossip"},
		{"Settings", "ui-host", pageHost},
	} {
		c.page.press(t, tab[0])
		c.page.shows(t, tab[1:]...)
		c.page.accessible(t, "cluster-"+strings.ToLower(strings.Fields(tab[0])[0]))
	}
	appShowsItsBackup(t, c)
	c.set(t, "backup-to", "off")
	user := c.kubeconfigOf(t, "clerk")
	for _, part := range []string{"peers", "volumes", "backups", "certificates", "settings"} {
		c.refused(t, "", []string{"Forbidden", `get path "/metrics"`}, "--kubeconfig", user, "get", "--raw", "/apis/console.shoal.io/v1/state/"+part)
	}
}

func missingImageIsForeseen(t *testing.T, c *console) {
	image, err := tarball.ImageFromPath(tools.image, nil)
	tag, second := name.NewTag(loneImage)
	archive := filepath.Join(t.TempDir(), "lone.tar")
	must(t, errors.Join(err, second))
	must(t, tarball.WriteToFile(archive, tag, image))
	_, err = c.Peers[1].Command(t.Context(), "image", "import", archive)
	must(t, err)
	c.kubectl(t, "-n", "desk", "scale", "deployment/app", "--replicas", "1")
	c.kubectl(t, "cordon", "peer-1", "peer-3")
	c.kubectl(t, "-n", "desk", "patch", "deployment/app", "-p",
		`{"spec": {"template": {"spec": {"containers": [{"name": "main", "image": "`+loneImage+`", "imagePullPolicy": "Never"}]}}}}`)
	c.kubectl(t, "-n", "desk", "rollout", "status", "deployment/app", "--timeout", soon.String())
	c.kubectl(t, "uncordon", "peer-1", "peer-3")
	wants(t, c.peer(t, "sim", "--live", "drain", "peer-2"),
		"a pod cannot start without its image", "ErrImageNeverPull", loneImage, "DATA LOST", "emptyDir volume cache is deleted")
}

func deletionsAreConfirmed(t *testing.T, c *console) {
	before := time.Now().UTC().Format(time.RFC3339Nano)
	c.page.open(t, c.origin+"/ui/#/of//CustomResourceDefinition/widgets.example.com")
	c.page.shows(t, "CustomResourceDefinition widgets.example.com")
	c.page.press(t, "Delete…")
	c.page.shows(t, "every object of widgets.example.com", "Also deleted: 1 Widget.")
	c.page.confirm(t, "widgets.example.com")
	c.gone(t, "crd/widgets.example.com")
	out, err := c.try(t.Context(), "", tools.peer, "get", "widgets", "-A", "--at", before)
	if err == nil || !strings.Contains(out, "peer create -f -") {
		t.Errorf("the history of a deleted kind: %v: %s", err, out)
	}
	_, err = c.try(t.Context(), c.peer(t, "get", "crd", "widgets.example.com", "--at", before, "-o", "yaml"), tools.peer, "create", "-f", "-")
	must(t, err)
	polling.Until(t, often, soon, "the error's advice works", func(ctx context.Context) error {
		out, err := c.try(ctx, "", tools.peer, "get", "widgets", "-A", "--at", before)
		if err == nil && !strings.Contains(out, "teal") {
			err = errors.New(out)
		}
		return err
	})

	c.page.open(t, c.origin+"/ui/#/changes?until="+c.deskCreated)
	c.page.press(t, "Delete Namespace desk")
	c.page.shows(t, "namespaces/desk: will be deleted", "This data will be lost", "This data is kept for 24h",
		"PersistentVolumeClaim desk/data (64Mi): its volume and all its files", "1 Deployment")
	c.page.accessible(t, "delete")
	c.kubectl(t, "-n", "desk", "create", "secret", "generic", "late")
	c.page.confirm(t, "desk")
	c.page.shows(t, "The list of lost data has changed", "Secret desk/late")
	wants(t, c.get(t, "namespace/desk", ".status.phase"), "Active")
	c.page.pressInDialog(t, "Delete")
	c.gone(t, "namespace/desk")
}
