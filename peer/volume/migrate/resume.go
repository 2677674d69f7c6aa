package migrate

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"

	"shoal/internal/background"
	"shoal/internal/rules/moves"
	"shoal/internal/sleep"
	"shoal/peer/maintenance/evacuate"
	"shoal/peer/wire/adminapi"
)

// Resume ends the abandoned migrations of a namespace: it completes those whose copies are verified, and rolls the others back. It first waits
// for a migration that still runs. Those without a set are left to their users; see [moves.Restored].
func (m Migrator) Resume(ctx context.Context, namespace string) error {
	return m.exclusively(ctx, namespace, func(locked context.Context) (failures error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(locked, cancel)()
		sets, err := m.sets(ctx)
		if err != nil {
			return err
		}
		sets = slices.DeleteFunc(sets, func(s set) bool { return s.namespace() != namespace || s[0].Set == "" })
		for _, s := range sets {
			if s.isVerified() {
				failures = errors.Join(failures, m.complete(ctx, s, nil))
			} else {
				failures = errors.Join(failures, m.rollBack(ctx, s, unobserved))
			}
		}
		return errors.Join(failures, m.liftStrayHolds(ctx, namespace, sets))
	})
}

// liftStrayHolds frees the claims that are in no set. A restore, an undo or a copied manifest can bring a hold back.
func (m Migrator) liftStrayHolds(ctx context.Context, namespace string, sets []set) error {
	claims, err := m.Client.CoreV1().PersistentVolumeClaims(namespace).List(ctx, metav1.ListOptions{})
	for i := 0; err == nil && i < len(claims.Items); i++ {
		claim := &claims.Items[i]
		migrates := func(s set) bool { return s.has(adminapi.ClaimTarget{Claim: namespace + "/" + claim.Name}) }
		if moves.IsHeld(claim) && !slices.ContainsFunc(sets, migrates) {
			err = m.holdClaim(ctx, claim, false)
		}
	}
	return err
}

// Supervisor ends what moves have left unfinished. The meta leader runs it.
type Supervisor struct {
	client  kubernetes.Interface
	resume  func(ctx context.Context, namespace string) error
	log     *slog.Logger
	nodes   corelisters.NodeLister
	volumes corelisters.PersistentVolumeLister
	claims  corelisters.PersistentVolumeClaimLister
}

// NewSupervisor must be called before the informers start. resume is [Migrator.Resume].
func NewSupervisor(client kubernetes.Interface, shared informers.SharedInformerFactory, resume func(context.Context, string) error,
	log *slog.Logger) *Supervisor {
	core := shared.Core().V1()
	return &Supervisor{
		client: client, resume: resume, log: log,
		nodes: core.Nodes().Lister(), volumes: core.PersistentVolumes().Lister(), claims: core.PersistentVolumeClaims().Lister(),
	}
}

const superviseInterval = 10 * time.Second

// Run works until ctx ends. While nothing moves, it only reads the informers.
func (s *Supervisor) Run(ctx context.Context) {
	ctx, resuming := background.New(ctx)
	defer resuming.Stop()
	var busy sync.Map
	for sleep.For(ctx, superviseInterval) == nil {
		for _, namespace := range s.migratingNamespaces() {
			if _, already := busy.LoadOrStore(namespace, true); already {
				continue
			}
			resuming.Go(func() {
				defer busy.Delete(namespace)
				if err := s.resume(ctx, namespace); err != nil && ctx.Err() == nil {
					s.log.Warn("an interrupted migration was not completed", "namespace", namespace, "error", err)
					_ = sleep.For(ctx, 2*superviseInterval) // a user's command gets its turn
				}
			})
		}
		nodes, _ := s.nodes.List(labels.Everything()) // listers do not fail
		for _, node := range nodes {
			if len(moves.DisruptedBy(node)) > 0 && !node.Spec.Unschedulable {
				_ = evacuate.ForgetRecovered(ctx, s.client, node.Name) // or in the next round
			}
		}
	}
}

func (s *Supervisor) migratingNamespaces() (namespaces []string) {
	volumes, _ := s.volumes.List(labels.Everything()) // listers do not fail
	for _, pv := range volumes {
		if migration := moves.MigrationTo(pv); migration != nil && migration.Set != "" {
			namespaces = append(namespaces, pv.Spec.ClaimRef.Namespace)
		}
	}
	claims, _ := s.claims.List(labels.Everything())
	for _, claim := range claims {
		if moves.IsHeld(claim) {
			namespaces = append(namespaces, claim.Namespace)
		}
	}
	return namespaces
}
