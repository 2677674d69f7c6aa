package datashard

import (
	"context"
	"log/slog"
	"sync"
	"time"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	policyclient "k8s.io/client-go/kubernetes/typed/policy/v1"
	"k8s.io/client-go/rest"

	"shoal/placement/turn"
)

// budgetsTimeout bounds the read of the disruption budgets. A preempting pod waits for it as long as for an unreachable node.
const budgetsTimeout = 2 * time.Second

// BudgetReader lists the disruption budgets of the whole cluster.
type BudgetReader func(ctx context.Context) ([]*policyv1.PodDisruptionBudget, error)

// NewBudgetReader returns a reader that uses the API, and keeps only the fields that preemption needs.
func NewBudgetReader(config *rest.Config) (BudgetReader, error) {
	client, err := policyclient.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) ([]*policyv1.PodDisruptionBudget, error) {
		list, err := client.PodDisruptionBudgets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		all := make([]*policyv1.PodDisruptionBudget, len(list.Items))
		for i := range list.Items {
			of := &list.Items[i]
			all[i] = &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: of.Namespace, Name: of.Name}}
			all[i].Spec.Selector = of.Spec.Selector
			all[i].Status.DisruptionsAllowed, all[i].Status.DisruptedPods = of.Status.DisruptionsAllowed, of.Status.DisruptedPods
		}
		return all, nil
	}, nil
}

// budgets reads the disruption budgets in the background when a pod would preempt pods of other shards.
type budgets struct {
	read BudgetReader // nil reads nothing

	reads   sync.WaitGroup
	mu      sync.Mutex
	reading bool
	news    func(*turn.Leader) // delivers the last result; nil once delivered
}

// request starts a read unless one is running, and calls ready after it.
func (b *budgets) request(ctx context.Context, log *slog.Logger, ready func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.reading {
		return
	}
	b.reading = true
	b.reads.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, budgetsTimeout)
		defer cancel()
		begun, known := time.Now(), b.read != nil
		var all []*policyv1.PodDisruptionBudget
		if known {
			var err error
			if all, err = b.read(ctx); err != nil {
				known = false
				log.Info("disruption budgets could not be read, labelled pods of other shards are displaced last", "error", err)
			}
		}
		b.mu.Lock()
		b.reading, b.news = false, func(l *turn.Leader) { l.LearnBudgets(all, known, begun) }
		b.mu.Unlock()
		ready()
	})
}

// deliver gives the leader the result of the last read, if it is new.
func (b *budgets) deliver(l *turn.Leader) {
	b.mu.Lock()
	news := b.news
	b.news = nil
	b.mu.Unlock()
	if news != nil {
		news(l)
	}
}
