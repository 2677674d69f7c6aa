package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	coordinationv1 "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"

	"shoal/cli/client/connect"
	"shoal/placement/departure"
)

// upgradeLeaseName is the name of the Lease that serializes upgrades. Two concurrent upgrades could restart two peers at once.
const upgradeLeaseName = "peer-upgrade"

// upgradeLock records whether the Lease was ever acquired. The elector's own callback runs in a separate goroutine, so it cannot be
// used for that.
type upgradeLock struct {
	*resourcelock.LeaseLock
	acquired bool
}

// RecordEvent implements resourcelock.Interface. The elector calls it synchronously when it gains or loses the Lease.
func (l *upgradeLock) RecordEvent(what string) { l.acquired = l.acquired || what == "became leader" }

// errLeaseLost means that the Lease could not be renewed, as while the API is down for a slow restart.
var errLeaseLost = errors.New("the upgrade's Lease was lost")

// runWithLease calls run while holding the upgrade Lease, and takes the Lease again whenever it was lost.
func (r *rollingUpgrade) runWithLease(ctx context.Context) error {
	client, err := r.api()
	if err != nil {
		return err
	}
	leases := client.CoordinationV1()
	if _, err := leases.Leases(metav1.NamespaceSystem).Get(ctx, upgradeLeaseName, metav1.GetOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("the cluster is unreachable, so nothing was changed: %w", err)
	}
	for {
		err := r.withUpgradeLease(ctx, leases, func(leased context.Context) error { return r.run(ctx, leased) })
		if !errors.Is(err, errLeaseLost) {
			return err
		}
		r.say("%s while the API was unavailable: taking it again before the next host", err)
	}
}

// withUpgradeLease acquires the upgrade Lease and calls do, whose context ends if the Lease is lost. It waits if another upgrade holds the Lease.
func (r *rollingUpgrade) withUpgradeLease(ctx context.Context, leases coordinationv1.LeasesGetter, do func(context.Context) error) error {
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	self := fmt.Sprintf("%s, process %d", host, os.Getpid())
	lock := &upgradeLock{LeaseLock: &resourcelock.LeaseLock{
		LeaseMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: upgradeLeaseName}, Client: leases,
		LockConfig: resourcelock.ResourceLockConfig{Identity: self},
	}}
	ctx, cancel := context.WithCancel(klog.NewContext(ctx, logr.Discard()))
	defer cancel()
	result := make(chan error, 1)
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		// The durations are long, because the API of a cluster with one voter is down while that peer restarts.
		Lock: lock, LeaseDuration: 40 * time.Second, RenewDeadline: 35 * time.Second, RetryPeriod: time.Second,
		ReleaseOnCancel: true, Name: upgradeLeaseName,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(ctx context.Context) {
				defer cancel()
				result <- do(ctx)
			},
			OnStoppedLeading: func() {},
			OnNewLeader: func(who string) {
				if who != self && who != "" {
					r.say("another upgrade is in progress (%s): waiting for it to finish, or for 40 seconds if it was interrupted", who)
				}
			},
		},
	})
	if err != nil {
		return err
	}
	elector.Run(ctx)
	if !lock.acquired {
		return errInterrupted
	}
	return <-result
}

// ownAPI returns a client of the local peer's cluster that fails over between peers.
func ownAPI(dataDir string) (kubernetes.Interface, error) {
	config, err := connect.OwnCluster(dataDir)
	if err != nil {
		return nil, err
	}
	config.Timeout = 10 * time.Second
	return kubernetes.NewForConfig(config)
}

// disrupted returns a message for each disruption budget that already has too few healthy pods, or for the failure to list the budgets.
func (r *rollingUpgrade) disrupted(ctx context.Context) []string {
	if r.onGuest {
		return nil // a guest may not list them
	}
	client, err := r.api()
	if err != nil {
		return []string{err.Error()}
	}
	budgets, err := client.PolicyV1().PodDisruptionBudgets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return []string{"the disruption budgets cannot be read: " + err.Error()}
	}
	var short []string
	for _, budget := range budgets.Items {
		if now := budget.Status; now.ExpectedPods > 0 && now.CurrentHealthy < now.DesiredHealthy {
			short = append(short, departure.Shortage(budget.Namespace+"/"+budget.Name, now.CurrentHealthy, now.DesiredHealthy))
		}
	}
	return short
}
