package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/testkit/polling"
	"shoal/peer/diagnose"
	"shoal/peer/diagnose/answer"
	"shoal/peer/wire/releaseapi"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// operation is one step of a lifecycle. It may be refused: the checks decide whether the outcome is right.
type operation struct {
	name   string
	weight int
	do     func(*lifecycle)
}

// edits change one service of the Compose file.
var edits = []operation{
	{"rename a service", 4, editing(func(l *lifecycle, s *rowService) { s.name = fmt.Sprintf("%s%d", s.role, l.step) })},
	{"rename a volume", 1, editing(func(l *lifecycle, s *rowService) {
		s.volume = fmt.Sprintf("%s%d", strings.TrimRight(s.volume, digits), l.step)
	})},
	{"move a mount", 1, editing(func(l *lifecycle, s *rowService) { s.target = fmt.Sprintf("/data%d", l.step) })},
	{"swap the volumes", 1, editing(func(l *lifecycle, _ *rowService) {
		l.services[0].volume, l.services[1].volume = l.services[1].volume, l.services[0].volume
	})},
	{"change a variable", 3, editing(func(_ *lifecycle, s *rowService) { s.variable++ })},
	{"scale", 1, editing(func(_ *lifecycle, s *rowService) { s.replicas = 1 - s.replicas })},
}

const digits = "0123456789"

// deployments need no particular host, so they are also drawn during an outage.
var deployments = []operation{
	{"edit and deploy", 6, func(l *lifecycle) { l.edit(); l.up() }},
	{"down", 1, func(l *lifecycle) { l.down("") }},
	{"down and up", 2, func(l *lifecycle) { l.down(""); l.up() }},
}

var operations = slices.Concat(deployments, []operation{
	{"deploy again", 1, (*lifecycle).up},
	{"edit twice and deploy", 1, func(l *lifecycle) { l.edit(); l.edit(); l.up() }},
	{"deploy a broken image", 2, (*lifecycle).upBroken},
	{"interrupt a deployment", 2, func(l *lifecycle) {
		l.edit()
		l.deploy([]string{"Plan for", "Committed", "waiting for"}[l.random.IntN(3)])
	}},
	{"interrupt down, and up", 1, func(l *lifecycle) { l.command("down --yes", "waiting for"); l.up() }},
	{"down with volumes, and up", 1, func(l *lifecycle) { l.down(" --volumes"); l.up() }},
	{"undo", 3, func(l *lifecycle) { l.command("undo --yes", "") }},
	{"edit, deploy and undo", 3, func(l *lifecycle) { l.edit(); l.up(); l.check(); l.command("undo --yes", "") }},
	{"rollout undo", 3, (*lifecycle).rolloutUndo},
	{"revert in the web UI", 3, (*lifecycle).revert},
	{"delete and restore the namespace", 2, (*lifecycle).restoreNamespace},
	{"migrate a volume", 3, (*lifecycle).migrateVolume},
	{"export and import a volume", 2, (*lifecycle).exportAndImport},
	{"back up", 4, func(l *lifecycle) { l.perform(l.draw(recoveries)) }},
	{"stop a service", 2, (*lifecycle).stopService},
	{"start the services", 2, (*lifecycle).startServices},
	{"restart a service", 2, (*lifecycle).restartService},
	{"deploy one service", 2, (*lifecycle).deployOneService},
	{"deploy from a second checkout", 2, (*lifecycle).deployFromSecondCheckout},
	{"share a directory", 1, (*lifecycle).shareDirectory},
	{"export, undo and restore files", 1, (*lifecycle).restoreDisplaced},
	{"schedule a command", 1, (*lifecycle).scheduleCommand},
	{"store variables", 2, (*lifecycle).storeVariables},
	{"deploy a variable", 2, (*lifecycle).deployVariable},
	{"deploy twice at once", 2, (*lifecycle).deployTwiceAtOnce},
	{"deploy a stage", 1, (*lifecycle).deployStage},
	{"promote images", 1, (*lifecycle).promoteImages},
	{"run a command", 2, (*lifecycle).runBeside},
	{"drain a host", 2, func(l *lifecycle) {
		l.during(func(host *lab.Peer) {
			l.command("drain "+host.Name+" --ignore-daemonsets --delete-emptydir-data --timeout 60s", "")
		},
			func(host *lab.Peer) { l.succeeds("uncordon %s", host.Name) })
	}},
	{"kill a host", 2, func(l *lifecycle) {
		l.during(func(host *lab.Peer) { l.note("# %s loses power", host.Name); must(l.t, l.Cut(host)) },
			func(host *lab.Peer) { l.note("# %s boots", host.Name); must(l.t, l.Reconnect(host)); l.back(l.t, host) })
	}},
	{"pause a host", 1, func(l *lifecycle) {
		l.during(func(host *lab.Peer) { l.note("# %s is paused", host.Name); must(l.t, faults.PauseHost(host)) },
			func(host *lab.Peer) {
				l.note("# %s resumes", host.Name)
				must(l.t, faults.ResumeHost(host))
				l.nodeIs(l.t, host.Name, corev1.ConditionTrue)
			})
	}},
	{"block a host's tunnel", 1, (*lifecycle).blockTunnel},
	{"prune the images", 1, (*lifecycle).pruneImages},
	{"remove a host that has data", 1, (*lifecycle).leaveWithData},
	{"load a firewall", 1, (*lifecycle).loadFirewall},
})

func editing(change func(*lifecycle, *rowService)) func(*lifecycle) {
	return func(l *lifecycle) {
		before := l.composeFile()
		change(l, l.anyService())
		l.saveEdit(before)
	}
}

func (l *lifecycle) saveEdit(before string) {
	l.save()
	if l.composeFile() != before {
		l.note("cat >compose.yaml <<EOF\n%sEOF", l.composeFile())
	}
}

func (l *lifecycle) anyService() *rowService { return l.services[l.random.IntN(len(l.services))] }

func (l *lifecycle) edit() {
	o := l.draw(edits)
	l.note("# %s", o.name)
	o.do(l)
}

// deploy runs `peer up`, and gives the consent that it asks for.
func (l *lifecycle) deploy(killAt string) (output string, succeeded bool) {
	const consent = "--allow empty-volume"
	line := "up --yes --timeout 3m"
	if l.outage.Load() != nil {
		line = "up --yes --timeout 15s"
	}
	if output, succeeded = l.command(line, killAt); succeeded || !strings.Contains(output, consent) {
		return output, succeeded
	}
	for _, s := range l.services {
		l.ledger.consented[s.volume] = true
	}
	return l.command(line+" "+consent, killAt)
}

// up deploys a sound file, which must succeed while all hosts run.
func (l *lifecycle) up() {
	if output, succeeded := l.deploy(""); !succeeded && l.outage.Load() == nil {
		l.t.Fatalf("peer up failed:\n%s", output)
	} else if succeeded && l.password != "" {
		l.checkPassword()
	}
}

// The faults of a rowService.
const missingImage, crashingImage = "shoal.local/missing:1", "crash"

// upBroken deploys an edit together with a broken image. The owner then repairs the file, but does not deploy it yet.
func (l *lifecycle) upBroken() {
	l.edit()
	s, before := l.anyService(), l.composeFile()
	s.fault = []string{crashingImage, crashingImage, missingImage}[l.random.IntN(3)]
	l.saveEdit(before)
	if output, succeeded := l.deploy(""); succeeded && s.replicas > 0 {
		l.t.Fatalf("peer up of a broken image succeeded:\n%s", output)
	}
	before, s.fault = l.composeFile(), ""
	l.saveEdit(before)
}

func (l *lifecycle) down(flags string) {
	if output, succeeded := l.command("down --yes"+flags, ""); succeeded {
		l.ledger.confirmLosses(output)
	} else if l.outage.Load() == nil {
		l.t.Fatalf("peer down failed:\n%s", output)
	}
}

// anyWriter returns the Deployment of a service, if it has one.
func (l *lifecycle) anyWriter() (w writer, found bool) { return l.writerAt(l.anyService().port) }

// rolloutUndo leaves out a template whose volume the other service has by now: the owner would ask for two writers.
func (l *lifecycle) rolloutUndo() {
	l.awaitRelease()
	w, found := l.anyWriter()
	if !found {
		return
	}
	if l.previousVolume(w) == "" {
		l.deployNewVariables()
		w, _ = l.writerAt(w.port)
	}
	volume := l.previousVolume(w)
	if volume != "" && !slices.ContainsFunc(l.writers(), func(other writer) bool { return other.port != w.port && other.volume == volume }) {
		l.succeeds("rollout undo -n %s deployment/%s", lifecycleApp, w.Name)
	}
}

// deployNewVariables makes a change that the owner can revert.
func (l *lifecycle) deployNewVariables() {
	before := l.composeFile()
	for _, s := range l.services {
		s.variable++
	}
	l.saveEdit(before)
	l.up()
}

// previousVolume is that of the template to which `rollout undo` returns; "" if there is no such template.
func (l *lifecycle) previousVolume(w writer) string {
	sets, err := l.api().AppsV1().ReplicaSets(lifecycleApp).List(l.t.Context(), metav1.ListOptions{})
	must(l.t, err)
	revision := func(set appsv1.ReplicaSet) int {
		n, _ := strconv.Atoi(set.Annotations["deployment.kubernetes.io/revision"])
		return n
	}
	own := slices.DeleteFunc(sets.Items, func(set appsv1.ReplicaSet) bool { return !metav1.IsControlledBy(&set, w.Deployment) })
	if len(own) < 2 {
		return ""
	}
	slices.SortFunc(own, func(a, b appsv1.ReplicaSet) int { return revision(b) - revision(a) })
	return own[1].Spec.Template.Spec.Containers[0].Args[2]
}

// revertible returns the changes of releases and Deployments for which the web UI offers Revert, newest first.
func (l *lifecycle) revertible() []*diagnose.Change {
	var changes diagnose.Changes
	data, err := l.api().CoreV1().RESTClient().Get().AbsPath(answer.Path, "namespaces", lifecycleApp, "changes").
		Param("releases", "true").Param("details", "true").Param("limit", "20").DoRaw(l.t.Context())
	must(l.t, errors.Join(err, json.Unmarshal(data, &changes)))
	return slices.DeleteFunc(changes.Items, func(c *diagnose.Change) bool {
		release := c.About.Kind == "Release" && c.UndoRequest != nil
		edit := c.About.Kind == "Deployment" && c.Undo != nil && c.Undo.Method == "PATCH"
		return !release && !edit
	})
}

// revert presses Revert on one of the last changes, with the requests that the web UI sends. A first revision has nothing to return to.
func (l *lifecycle) revert() {
	ctx := l.t.Context()
	api := l.api().CoreV1().RESTClient()
	offered := l.revertible()
	if len(offered) < 2 {
		l.deployNewVariables()
		l.check()
		offered = l.revertible()
	}
	if len(offered) == 0 {
		l.t.Fatal("the web UI offers no Revert for a deployment")
	}
	c := offered[min(l.random.IntN(3)/2, max(0, len(offered)-2))]
	l.note("# in the web UI, revert: %s", c.Title)
	var err error
	if c.UndoRequest == nil {
		err = api.Patch(types.MergePatchType).AbsPath(c.Undo.Path).Body([]byte(c.Undo.Body)).Do(ctx).Error()
	} else {
		var request releaseapi.UndoRequest
		must(l.t, json.Unmarshal(c.UndoRequest.Body, &request))
		client := l.releasesOf(l.t, l.living(), lifecycleApp, "")
		var plan *releaseapi.Result
		if plan, err = client.PlanUndo(ctx, request); err == nil && !plan.UpToDate {
			_, err = client.CommitUndo(ctx, request, plan)
		}
	}
	l.saidReady = false
	if err != nil {
		l.note("#   refused: %v", err)
	}
}

// awaitRelease waits until the cluster has finished a revision whose client is gone.
func (l *lifecycle) awaitRelease() {
	client := l.releasesOf(l.t, l.living(), lifecycleApp, "")
	polling.Until(l.t, often, 4*soon, "the last revision has ended", func(ctx context.Context) error {
		r, err := client.Get(ctx, lifecycleApp, 0)
		if err == nil && !r.State.Final() {
			err = fmt.Errorf("revision %d is %s: %q", r.Revision, r.State, r.Waiting)
		}
		return err
	})
}

func (l *lifecycle) restoreNamespace() {
	l.awaitRelease()
	l.succeeds("delete namespace %s", lifecycleApp)
	l.succeeds("undo namespace/%s --yes", lifecycleApp)
}

// migrateVolume makes a local volume replicated, and a replicated one local.
func (l *lifecycle) migrateVolume() {
	l.awaitRelease()
	w, found := l.anyWriter()
	if !found || *w.Spec.Replicas == 0 || w.broken {
		return
	}
	claim, err := l.api().CoreV1().PersistentVolumeClaims(lifecycleApp).Get(l.t.Context(), w.claim, metav1.GetOptions{})
	must(l.t, err)
	destination := "--class replicated --size 64Mi"
	if *claim.Spec.StorageClassName == "replicated" {
		destination = "--class local --node " + l.Peers[l.random.IntN(len(l.Peers))].Name
	}
	l.succeeds("volume migrate %s/%s %s --restart --yes", lifecycleApp, w.claim, destination)
}

// during takes the host of a service away, checks the app, and perhaps deploys before the host returns.
func (l *lifecycle) during(begin, end func(*lab.Peer)) {
	l.awaitRelease()
	host := l.Peers[l.random.IntN(len(l.Peers))]
	if w, found := l.anyWriter(); found {
		pods, err := l.api().CoreV1().Pods(lifecycleApp).List(l.t.Context(), w.selector())
		must(l.t, err)
		for _, peer := range l.Peers {
			if len(pods.Items) > 0 && pods.Items[0].Spec.NodeName == peer.Name {
				host = peer
			}
		}
	}
	l.outage.Store(host)
	l.saidReady = false
	begin(host)
	l.check()
	if len(l.pending) > 0 || l.script == nil && l.random.IntN(2) == 0 {
		l.perform(l.draw(deployments))
	}
	end(host)
	l.outage.Store(nil)
	l.saidReady = false
}
