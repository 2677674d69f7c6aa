package fleet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/placement/departure"
)

func (t *trial) wantError(err error, phrases ...string) {
	t.Helper()
	for _, phrase := range phrases {
		if err == nil || !strings.Contains(err.Error(), phrase) {
			t.Errorf("the error is %v, want one with %q", err, phrase)
		}
	}
}

func (t *trial) cordoned(m *Machine) (is bool) {
	t.must(t.api(func(client kubernetes.Interface) error {
		node, err := client.CoreV1().Nodes().Get(t.Context(), m.Name, metav1.GetOptions{})
		is = err == nil && node.Spec.Unschedulable
		return err
	}))
	return is
}

func (t *trial) votesOf(m *Machine) (shards int) {
	for _, voters := range t.voters() {
		if slices.Contains(voters, m) {
			shards++
		}
	}
	return shards
}

// bindLocalVolume gives a claim a volume on a machine.
func (t *trial) bindLocalVolume(m *Machine, claim string) {
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	here := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{m.Name}}
	t.must(t.api(func(client kubernetes.Interface) error {
		_, volumeErr := client.CoreV1().PersistentVolumes().Create(t.Context(), &corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: claim},
			Spec: corev1.PersistentVolumeSpec{
				Capacity: size, AccessModes: modes, ClaimRef: &corev1.ObjectReference{Namespace: "app-0", Name: claim},
				PersistentVolumeSource: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/data/" + claim}},
				NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
					NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{here}}},
				}},
			},
		}, metav1.CreateOptions{})
		_, claimErr := client.CoreV1().PersistentVolumeClaims("app-0").Create(t.Context(), &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Name: claim},
			Spec: corev1.PersistentVolumeClaimSpec{
				AccessModes: modes, VolumeName: claim, StorageClassName: new(""), Resources: corev1.VolumeResourceRequirements{Requests: size},
			},
		}, metav1.CreateOptions{})
		return errors.Join(volumeErr, claimErr)
	}))
}

// warnings collects the API's warning headers.
type warnings []string

func (w *warnings) HandleWarningHeader(_ int, _, text string) { *w = append(*w, text) }

// TestLeaveChecksFirst shrinks a cluster from three hosts to one, past a budget and local claims.
func TestLeaveChecksFirst(t *testing.T) {
	inTrial(t, 3, func(t *trial) {
		var said []string
		say := func(line string) { said = append(said, line) }
		t.bindLocalVolume(t.b, "rows")
		t.bindLocalVolume(t.c, "old")
		t.wantError(t.admin(t.b).Leave(t.Context(), say), "claim app-0/rows is only on peer-2", "nothing was changed", "--allow data-loss")
		if len(said) > 0 || t.cordoned(t.b) {
			t.Errorf("the refused leave did something: %q", said)
		}

		var warned warnings
		config, err := t.Config(t.a)
		t.must(err)
		config.WarningHandler = &warned
		client, err := kubernetes.NewForConfig(config)
		t.must(err)
		defer closeIdle(client)
		t.must(client.CoreV1().Nodes().Delete(t.Context(), t.b.Name, metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}))
		if len(warned) != 2 || !strings.Contains(warned[0], "may still run its pods") ||
			!strings.Contains(warned[1], "claim app-0/rows is only on peer-2") {
			t.Errorf("the deletion of the Node warns: %q", warned)
		}
		warned = nil
		const outOfService = `{"spec":{"taints":[{"key":"node.kubernetes.io/out-of-service","effect":"NoExecute"}]}}`
		_, err = client.CoreV1().Nodes().Patch(t.Context(), t.b.Name, types.MergePatchType, []byte(outOfService),
			metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
		t.must(err)
		if len(warned) != 2 || !strings.Contains(warned[0], "make sure that it is off") {
			t.Errorf("the taint out-of-service warns: %q", warned)
		}

		budgets := client.PolicyV1().PodDisruptionBudgets("app-0")
		_, err = budgets.Create(t.Context(), &policyv1.PodDisruptionBudget{
			ObjectMeta: metav1.ObjectMeta{Name: "db"},
			Spec:       policyv1.PodDisruptionBudgetSpec{Selector: selector("db"), MaxUnavailable: new(intstr.FromInt32(0))},
		}, metav1.CreateOptions{})
		t.must(err)
		ctx, interrupt := context.WithCancel(t.Context())
		left := make(chan error)
		go func() { left <- t.admin(t.b).LeaveLosingData(ctx, say) }()
		time.Sleep(5 * time.Second)
		if !t.cordoned(t.b) || t.votesOf(t.b) != len(t.voters()) {
			t.Errorf("while the budget blocks the drain: cordoned %t, votes in %d shards", t.cordoned(t.b), t.votesOf(t.b))
		}
		interrupt()
		t.wantError(<-left, "canceled")
		t.converges("the interruption")
		t.must(budgets.Delete(t.Context(), "db", metav1.DeleteOptions{}))

		// Both leave at once.
		t.must(client.CoreV1().PersistentVolumeClaims("app-0").Delete(t.Context(), "old", metav1.DeleteOptions{}))
		var forced []string
		go func() {
			left <- t.admin(t.b).LeaveLosingData(t.Context(), func(line string) { forced = append(forced, line) })
		}()
		t.must(errors.Join(t.admin(t.c).Leave(t.Context(), say), <-left))
		said = append(said, forced...)
		for _, want := range []string{"disruption budget app-0/db", "warning: the data of claim app-0/rows", "of the deleted claim app-0/old"} {
			if !strings.Contains(strings.Join(said, "\n"), want) {
				t.Errorf("no line has %q: %q", want, said)
			}
		}
		if members := t.converges("both have left"); len(members) != 1 {
			t.Errorf("the full peers are %v", members)
		}
		t.wantError(t.admin(t.a).Leave(t.Context(), say), "only peer", "nothing was changed")
	})
}

// TestLeaveWithoutNode: a peer is ready a moment before it has registered its Node. Here an admission policy prolongs that moment.
func TestLeaveWithoutNode(t *testing.T) {
	inTrial(t, 3, func(t *trial) {
		t.refuseNewNodes()
		m := t.Add("")
		t.Start(m)
		t.must(t.AwaitReady(t.Context(), m))
		err := t.api(func(client kubernetes.Interface) error {
			_, err := client.CoreV1().Nodes().Get(t.Context(), m.Name, metav1.GetOptions{})
			return err
		})
		if !apierrors.IsNotFound(err) {
			t.Fatalf("reading the new peer's Node: %v, want NotFound", err)
		}
		t.must(t.admin(m).Leave(t.Context(), func(string) {}))
		if members := t.converges("the leave"); len(members) != 3 {
			t.Errorf("the full peers are %v", members)
		}
	})
}

func (t *trial) refuseNewNodes() {
	name := metav1.ObjectMeta{Name: "no-new-nodes"}
	rule := admissionv1.NamedRuleWithOperations{RuleWithOperations: admissionv1.RuleWithOperations{
		Operations: []admissionv1.OperationType{admissionv1.Create},
		Rule:       admissionv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"nodes"}},
	}}
	policy := &admissionv1.ValidatingAdmissionPolicy{ObjectMeta: name, Spec: admissionv1.ValidatingAdmissionPolicySpec{
		MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{rule}},
		Validations:      []admissionv1.Validation{{Expression: "false"}},
	}}
	binding := &admissionv1.ValidatingAdmissionPolicyBinding{ObjectMeta: name, Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{
		PolicyName: name.Name, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny},
	}}
	t.must(t.api(func(client kubernetes.Interface) error {
		admission := client.AdmissionregistrationV1()
		_, policyErr := admission.ValidatingAdmissionPolicies().Create(t.Context(), policy, metav1.CreateOptions{})
		_, bindingErr := admission.ValidatingAdmissionPolicyBindings().Create(t.Context(), binding, metav1.CreateOptions{})
		return errors.Join(policyErr, bindingErr)
	}))
}

// TestRebootMaintenance: the record suspends replace-after, excludes a second reboot, and ends with the new boot or by its expiry.
func TestRebootMaintenance(t *testing.T) {
	inTrial(t, 4, func(t *trial) {
		admin := t.admin(t.a)
		t.must(t.Set(t.Context(), t.a, "replace-after", "10s"))
		reboot := func(m *Machine, lasts time.Duration) error {
			return admin.StartMaintenance(t.Context(), adminapi.MaintenanceRequest{Node: m.Name, Kind: departure.Reboot, For: lasts, Cordon: true})
		}
		start := func(m *Machine, lasts time.Duration) {
			polling.Until(t.T, time.Second, time.Minute, "the host may reboot", func(context.Context) error { return reboot(m, lasts) })
		}
		start(t.b, time.Hour)
		t.wantError(reboot(t.c, time.Hour), "peer-2 is rebooting")
		t.Crash(t.b)
		time.Sleep(5 * time.Second)
		votes := t.votesOf(t.b)
		time.Sleep(15 * time.Second)
		status, err := t.Status(t.Context(), t.a)
		t.must(err)
		if votes == 0 || t.votesOf(t.b) != votes || !t.cordoned(t.b) || !strings.Contains(fmt.Sprint(status.Problems), "peer-2 is rebooting") {
			t.Errorf("it has %d of %d votes, cordoned %t; status says %q", t.votesOf(t.b), votes, t.cordoned(t.b), status.Problems)
		}
		t.b.proc = filepath.Join(t.dir, "rebooted")
		t.must(errors.Join(makeProc(t.b.proc), os.WriteFile(filepath.Join(t.b.proc, "sys/kernel/random/boot_id"), []byte("another\n"), 0o600)))
		t.boot(t.b)
		t.converges("the reboot")

		start(t.c, 15*time.Second)
		t.Crash(t.c)
		polling.Until(t.T, time.Second, time.Minute, "the abandoned reboot expires", func(context.Context) error {
			if t.cordoned(t.c) || t.votesOf(t.c) > 0 {
				return fmt.Errorf("cordoned %t, votes in %d shards", t.cordoned(t.c), t.votesOf(t.c))
			}
			return nil
		})
		t.wantError(reboot(t.b, 0), "at most 24h")

		// An operator's own cordon outlasts a maintenance.
		t.must(t.api(func(client kubernetes.Interface) error {
			cordon := []byte(`{"spec":{"unschedulable":true}}`)
			_, err := client.CoreV1().Nodes().Patch(t.Context(), t.b.Name, types.MergePatchType, cordon, metav1.PatchOptions{})
			return err
		}))
		start(t.b, time.Hour)
		t.must(admin.EndMaintenance(t.Context(), t.b.Name))
		if !t.cordoned(t.b) {
			t.Error("the operator's cordon is gone")
		}
		t.must(admin.EndMaintenance(t.Context(), "nobody"))
	})
}
