package up

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"shoal/cli/client/compose"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/moves"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/releaseapi"
)

// mayMigrate reports whether the user has allowed migrations, or can be asked. A command for some services leaves the others' data alone.
func (c *Command) mayMigrate(std stdio.Streams) bool {
	return len(c.Services) == 0 && (slices.Contains(c.Allow, riskMigration) || c.MayAsk(std))
}

// migration moves claims of a project to other storage classes. The cluster restarts the services that use them.
type migration struct {
	*target
	claims []compose.Migration
	// users are the project's running Deployments that have one of the claims.
	users   []appsv1.Deployment
	timeout time.Duration
	out     io.Writer
}

// migrate shows the migrations that the Compose file asks for, and runs them if the user consents. They precede the release, so a release that
// fails or is declined leaves the deployed services running on the new volumes.
func (c *Command) migrate(ctx context.Context, std stdio.Streams, t *target, claims []compose.Migration) error {
	m := &migration{target: t, claims: claims, timeout: c.Timeout, out: std.Out}
	if err := m.check(ctx); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	reason := "no service that runs now uses these claims"
	if len(m.users) > 0 {
		var names []string
		for _, user := range m.users {
			names = append(names, user.Name)
		}
		reason = "these services are down until all files are copied: " + strings.Join(names, ", ")
	}
	if err := c.consent(ctx, std, riskMigration, reason, "keep the classes"); err != nil || c.DryRun {
		return err
	}
	if slices.Contains(c.Allow, riskMigration) { // or consent has asked
		if err := c.Confirm(ctx, std, "Migrate?"); err != nil {
			return err
		}
	}
	err := m.call(ctx, false, func(line string) {
		if !strings.HasPrefix(line, "Set storageClassName") { // the release does that
			fmt.Fprintln(m.out, " ", stdio.Plain(line))
		}
	})
	if err != nil {
		return fmt.Errorf("%w\nNo data is lost, and the release was not deployed: run this command again", err)
	}
	return m.awaitAvailable(ctx, c.Timeout)
}

// migratedError is a failure or a refusal after the migration, whose cause does not know that the claims have changed.
type migratedError struct{ error }

func (e migratedError) Error() string {
	return strings.ReplaceAll(e.error.Error(), "nothing was changed", "nothing but the migrated claims was changed")
}

func (e migratedError) Unwrap() error { return e.error }

func (m *migration) call(ctx context.Context, dryRun bool, progress func(string)) error {
	// Like `peer stop`, this ignores disruption budgets.
	request := adminapi.VolumeMigration{DryRun: dryRun, Restart: &adminapi.PodRestart{Timeout: m.timeout, IgnoreBudgets: true}}
	for _, claim := range m.claims {
		request.Claims = append(request.Claims, adminapi.ClaimTarget{Claim: m.namespace + "/" + claim.Claim, Class: claim.To, Size: claim.Size.String()})
	}
	m.orderStops(request.Restart)
	err := adminapi.NewRemoteClient(m.cluster.HTTP, m.cluster.Host).VolumeData().Migrate(ctx, request, progress)
	if err == nil {
		return nil
	}
	// The Compose file has the size here.
	text := strings.ReplaceAll(stdio.Plain(err.Error()), "with --size", "with x-shoal.size on the volume, or x-shoal.volumes.size")
	return fmt.Errorf("cannot migrate: %s", strings.TrimSuffix(text, "; nothing was changed"))
}

// check finds what would fail after the services have stopped, and prints the plan.
func (m *migration) check(ctx context.Context) error {
	list, err := m.api.AppsV1().Deployments(m.namespace).List(ctx, metav1.ListOptions{LabelSelector: compose.ProjectLabel + "=" + m.release})
	if err != nil {
		return err
	}
	m.users = slices.DeleteFunc(list.Items, func(d appsv1.Deployment) bool {
		return ptr.Deref(d.Spec.Replicas, 1) == 0 || !m.concerns(&d.Spec.Template.Spec)
	})
	pods, err := m.activePods(ctx)
	if err != nil {
		return err
	}
	deployed, err := m.workloads(ctx)
	if err != nil {
		return err
	}
	for _, pod := range pods {
		if slices.ContainsFunc(deployed, func(w compose.Workload) bool {
			return w.Scheduled && labels.SelectorFromSet(w.Labels).Matches(labels.Set(pod.Labels))
		}) {
			warning.Downtime.Printf(m.out, "the migration ends the scheduled run in pod %s", pod.Name)
			continue
		}
		stops := pod.Labels[composepod.OneOffLabel] == "" && slices.ContainsFunc(m.users, func(d appsv1.Deployment) bool { return selects(&d, &pod) })
		if !stops && pod.DeletionTimestamp == nil {
			return fmt.Errorf("pod %s uses a claim that has to be migrated, and is not a service of the project: let it finish, or delete it",
				pod.Name)
		}
	}
	if err := m.call(ctx, true, func(string) {}); err != nil {
		return err
	}
	fmt.Fprintf(m.out, "Migrations before %s:\n", m.target)
	for _, claim := range m.claims {
		fmt.Fprintf(m.out, "  migrate persistentvolumeclaim/%s: to class %s, which reserves and enforces %s\n",
			claim.Claim, stdio.Plain(claim.To), &claim.Size)
	}
	return nil
}

func (m *migration) concerns(pod *corev1.PodSpec) bool {
	return slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil &&
			slices.ContainsFunc(m.claims, func(claim compose.Migration) bool { return claim.Claim == v.PersistentVolumeClaim.ClaimName })
	})
}

func selects(d *appsv1.Deployment, pod *corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(d.Spec.Selector)
	return err == nil && selector.Matches(labels.Set(pod.Labels))
}

// activePods returns the unfinished pods that have one of the claims.
func (m *migration) activePods(ctx context.Context) ([]corev1.Pod, error) {
	list, err := m.api.CoreV1().Pods(m.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(list.Items, func(pod corev1.Pod) bool {
		return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed || !m.concerns(&pod.Spec)
	}), nil
}

// orderStops lets the users stop as in `peer stop`: those that depend on others first, and each with its whole grace period.
func (m *migration) orderStops(restart *adminapi.PodRestart) {
	var all []stoppable
	for i := range m.users {
		d := &m.users[i]
		w := newStoppable(releaseapi.Ref{Kind: "Deployment", Name: d.Name}, d, d.Spec.Selector, &d.Spec.Template.Spec, nil)
		restart.Timeout = max(restart.Timeout, w.grace+releaseapi.StopMargin)
		all = append(all, w)
	}
	for _, stage := range stopStages(all) {
		var names []string
		for _, w := range stage {
			kind, name, _ := strings.Cut(w.name, "/")
			names = append(names, moves.WorkloadName(kind, m.namespace, name))
		}
		restart.StopFirst = append(restart.StopFirst, names)
	}
}

// awaitAvailable waits out minReadySeconds. The release would excuse the services as already down, and not wait itself.
func (m *migration) awaitAvailable(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for _, before := range m.users {
		fmt.Fprintf(m.out, "  waiting for deployment/%s on its new volumes\n", before.Name)
		err := sleep.Until(ctx, sleep.Poll{Every: stopPause, Timeout: sleep.Forever}, func() (string, error) {
			now, err := m.api.AppsV1().Deployments(m.namespace).Get(ctx, before.Name, metav1.GetOptions{})
			return sleep.Unless(err == nil && now.Status.ObservedGeneration == now.Generation &&
				now.Status.AvailableReplicas >= before.Status.AvailableReplicas, "too few replicas are available"), nil
		})
		if err != nil {
			return fmt.Errorf("the claims are migrated, but service %s is not ready yet (%w), so the release was not deployed: "+
				"`peer why -n %s %[1]s` finds the cause", before.Name, err, m.namespace)
		}
	}
	return nil
}
