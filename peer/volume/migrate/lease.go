package migrate

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/go-logr/logr"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"
)

const (
	// leaseDuration is how long after the death of its peer a migration is continued.
	leaseDuration = 30 * time.Second
	renewDeadline = 20 * time.Second
	leaseRetry    = 2 * time.Second
)

// exclusively runs work while no other migration runs in a namespace. ctx only bounds the wait for that. The context of work ends if the Lease
// is lost. The Lease is in kube-system, where the users of the namespace cannot take it.
func (m Migrator) exclusively(ctx context.Context, namespace string, work func(locked context.Context) error) error {
	lock := &resourcelock.LeaseLock{
		LeaseMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: "shoal-migration-" + namespace},
		Client:    m.Client.CoordinationV1(), LockConfig: resourcelock.ResourceLockConfig{Identity: m.Self + "_" + string(uuid.NewUUID())},
	}
	acquired := make(chan context.Context, 1)
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: lock, LeaseDuration: leaseDuration, RenewDeadline: renewDeadline, RetryPeriod: leaseRetry,
		Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(locked context.Context) { acquired <- locked }, OnStoppedLeading: func() {}},
	})
	if err != nil {
		return err
	}
	holding, release := context.WithCancel(klog.NewContext(context.WithoutCancel(ctx), logr.Discard()))
	var running sync.WaitGroup
	running.Go(func() { elector.Run(holding) })
	defer m.deleteLease(holding, lock)
	defer running.Wait()
	defer release()
	for slow := time.After(3 * leaseRetry); ; {
		select {
		case locked := <-acquired:
			err := work(locked)
			if err != nil && locked.Err() != nil {
				return fmt.Errorf("the migration's Lease could not be renewed for %s, because the cluster accepted no writes. A peer completes the "+
					"migration or rolls it back once it can: %w", renewDeadline, err)
			}
			return err
		case <-slow:
			m.say("Waiting: another migration runs in namespace %s, or the cluster accepts no writes.", namespace)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// deleteLease deletes a Lease that this run still holds. Otherwise the Lease expires.
func (m Migrator) deleteLease(ctx context.Context, lock *resourcelock.LeaseLock) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*leaseRetry)
	defer cancel()
	leases := lock.Client.Leases(lock.LeaseMeta.Namespace)
	_ = retry.RetryOnConflict(conflictRetries, func() error { // a renewal that was cancelled may still commit
		lease, err := leases.Get(ctx, lock.LeaseMeta.Name, metav1.GetOptions{})
		if err != nil || ptr.Deref(lease.Spec.HolderIdentity, "") != lock.Identity() {
			return err
		}
		return leases.Delete(ctx, lease.Name, *metav1.NewRVDeletionPrecondition(lease.ResourceVersion))
	})
}
