package releases

// These tests have the cases in which `peer up` would start a service on an empty claim, although its data exists.

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/internal/rules/composepod"
	"shoal/peer/api/apitest"
	"shoal/peer/state/records"
	"shoal/peer/wire/backupplan"
)

const oneVolume = `{services: {web: {image: good, pull_policy: never, environment: [A=b], volumes: ["data:/data"]}}, volumes: {data: {}}}`

func (a *app) does(line string, texts ...string) string {
	a.Helper()
	return a.run(commandLine{line: line}, true, texts...)
}

func (a *app) refuses(line string, texts ...string) string {
	a.Helper()
	return a.run(commandLine{line: line}, false, texts...)
}

// setPhase does the binder's part.
func (a *app) setPhase(volume string, phase corev1.PersistentVolumePhase) {
	time.Sleep(time.Second) // wall time: the API stores the time of a phase in seconds
	pv := apitest.Must(admin.CoreV1().PersistentVolumes().Get(a.Context(), volume, metav1.GetOptions{}))(a.T)
	pv.Status.Phase, pv.Status.LastPhaseTransitionTime = phase, new(metav1.Now())
	apitest.Must(admin.CoreV1().PersistentVolumes().UpdateStatus(a.Context(), pv, metav1.UpdateOptions{}))(a.T)
}

// loseNamespace deletes the namespace, and returns the volume of its claim.
func (a *app) loseNamespace() string {
	volume := a.bind("data")
	cluster.MustKubectl(a.T, "", "patch", "pv", volume, "-p", `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	a.deleteNamespace()
	a.setPhase(volume, corev1.VolumeReleased)
	return volume
}

// backUp makes the last backup one that has a claim.
func (a *app) backUp(claim string) {
	note := func(items ...backupplan.Item) {
		book := records.New(cluster.Host, time.Now).BackupBook()
		apitest.Must(0, book.NoteRuns(context.WithoutCancel(a.Context()), func(runs *backupplan.Runs) { runs.Last.Items = items }))(a.T)
	}
	note(backupplan.Item{Name: a.namespace + "/" + claim, Outcome: backupplan.Saved, Time: time.Now()})
	a.Cleanup(func() { note() })
}

func TestKeptVolumeOfANamespaceComesFirst(t *testing.T) {
	a := newApp(t)
	a.enter(map[string]string{"compose.yaml": oneVolume})
	a.does("up --yes")
	volume := a.loseNamespace()
	undo := "undo namespace/" + a.namespace
	a.refuses("up --yes", "its volume is kept", "`peer "+undo+"`", "--allow empty-volume")
	t.Run("beside a backup", func(t *testing.T) {
		b := *a
		b.T = t
		b.backUp("data")
		b.refuses("up --yes", "run `peer "+undo+"` first")
	})
	a.does(undo + " --yes")
	a.want("persistentvolumeclaims/data", "spec:volumeName", volume)
	a.setPhase(volume, corev1.VolumeBound)
	a.does("down --volumes --yes")
	a.setPhase(volume, corev1.VolumeReleased)
	a.does("up --yes")
}

func TestWayBackFromAnEmptyStart(t *testing.T) {
	a := newApp(t)
	a.enter(map[string]string{"compose.yaml": oneVolume})
	a.does("up --yes")
	volume := a.loseNamespace()
	a.does("up --yes --allow empty-volume")
	reset := a.bind("data")
	a.does("down --volumes --yes")
	a.setPhase(reset, corev1.VolumeReleased)
	a.does("up --yes")

	undo := "undo --yes namespace/" + a.namespace
	a.refuses(undo, "--merge", "--deleted-at")
	a.refuses(undo+" --merge", "`peer down` and `peer delete pvc -n "+a.namespace+" data`")
	a.does("down --yes")
	a.delete("persistentvolumeclaims/data")
	a.does(undo + " --merge")
	a.does("up --yes")
	a.want("persistentvolumeclaims/data", "spec:volumeName", volume)
}

func TestUndoOfAnEarlierDeletion(t *testing.T) {
	a := newApp(t)
	a.enter(map[string]string{"compose.yaml": oneVolume})
	a.does("up --yes")
	volume := a.loseNamespace()
	a.does("up --yes --allow empty-volume")
	a.loseNamespace()
	undo := "undo --yes namespace/" + a.namespace
	a.refuses(undo+" --deleted-at 2020-01-01T00:00:00Z", "at that time, only at")
	named := regexp.MustCompile("`peer (undo .* --deleted-at .*)`").FindStringSubmatch(a.does(undo+" --dry-run", "other volumes of data"))
	a.does(named[1] + " --yes")
	a.does("up --yes")
	a.want("persistentvolumeclaims/data", "spec:volumeName", volume)
}

func TestBackupGuardsTheClaimsOfAMember(t *testing.T) {
	a, _ := newParent(t)
	a.create(binding("dev", "ClusterRole", "edit", "dev"))
	a.awaitAccess("dev", true)
	path := a.checkout(map[string]string{"compose.yaml": oneVolume}).Kubeconfig
	config := apitest.Must(clientcmd.LoadFromFile(path))(t)
	for _, user := range config.AuthInfos {
		user.Impersonate = "dev"
	}
	apitest.Must(0, clientcmd.WriteToFile(*config, "dev.conf"))(t)
	t.Setenv("KUBECONFIG", "dev.conf")
	a.does("up --yes")
	a.backUp("data")
	a.does("down --all-volumes --yes")
	a.refuses("up --yes", "without the data of its backup", "--allow empty-volume")
	a.write("app.yaml", "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\n"+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}")
	a.refuses("up --yes -f app.yaml -n "+a.namespace, "without the data of its backup")
	a.does("up --yes --allow empty-volume")

	a.write("compose.yaml", strings.Replace(oneVolume, `"data:/data"`, `"data:/data", ./uploads:/uploads`, 1))
	ofPath := regexp.MustCompile(`persistentvolumeclaim/(uploads\S+)`).FindStringSubmatch(a.does("up --yes"))[1]
	a.backUp(ofPath)
	a.does("down --all-volumes --yes")
	a.refuses("up --yes", ofPath+" would be created without the data of its backup")
}

func TestScaledReplicaKeepsItsFiles(t *testing.T) {
	a := newApp(t)
	file := func(replicas int, value string) string {
		return fmt.Sprintf(`services: {web: {image: good, pull_policy: never, scale: %d, environment: [A=%s], volumes: [/data]}}`, replicas, value)
	}
	project := a.checkout(map[string]string{"compose.yaml": file(2, "a")})
	t.Setenv("KUBECONFIG", project.Kubeconfig)
	first := deploying(project)
	first.Docker.NoWait = true // only one replica would become ready
	a.run(first, true)
	web := apitest.Must(admin.AppsV1().Deployments(a.namespace).Get(t.Context(), "web", metav1.GetOptions{}))(t)
	a.asController().create(`{apiVersion: v1, kind: ServiceAccount, metadata: {name: replica}}`)
	for i := range 3 { // the ReplicaSet's part
		template := web.Spec.Template.DeepCopy()
		pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
		pod.Name, pod.Spec.ServiceAccountName = fmt.Sprint("web-", i+1), "replica"
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web", UID: "1", Controller: new(true)}}
		if source := &pod.Spec.Volumes[0].VolumeSource; i < 2 {
			name := composepod.ReplicaClaim(composepod.FirstReplicaClaim(*source), i)
			*source = corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		}
		pod = apitest.Must(admin.CoreV1().Pods(a.namespace).Create(t.Context(), pod, metav1.CreateOptions{}))(t)
		pod.Status.Phase = corev1.PodRunning
		apitest.Must(admin.CoreV1().Pods(a.namespace).UpdateStatus(t.Context(), pod, metav1.UpdateOptions{}))(t)
	}
	const loss = "/data has no claim in web-3, so the restart deletes it"
	for _, harmless := range []string{file(2, "b"), file(3, "a")} {
		a.write("compose.yaml", harmless)
		if out := a.does("up --dry-run"); strings.Contains(out, loss) {
			t.Errorf("%s needs consent:\n%s", harmless, out)
		}
	}
	a.write("compose.yaml", file(3, "b"))
	a.refuses("up --yes", loss, "peer compose cp web:/data", "--allow empty-volume")
	a.does("up --dry-run --allow empty-volume", loss)
}
