package bench

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/sim/bench/load"
)

// measureHistory updates ConfigMaps through the API of three peers, with history on and off in turns.
func measureHistory(ctx context.Context, s *session) ([]Row, error) {
	const (
		namespace = "bench-history"
		span      = 4 * time.Second         // two rounds of an archive
		catchUp   = 2500 * time.Millisecond // a new archive first copies the store's retained revisions
	)
	l, err := s.open(ctx, 3)
	if err != nil {
		return nil, err
	}
	api, err := client(l, 0)
	if err == nil {
		err = makeNamespace(ctx, api, namespace)
	}
	version := func(worker int) *corev1.ConfigMap {
		value := rand.Text() + strings.Repeat("v", payloadBytes)
		return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("c", worker)}, Data: map[string]string{"value": value}}
	}
	for worker := 0; worker < inFlight && err == nil; worker++ {
		_, err = api.CoreV1().ConfigMaps(namespace).Create(ctx, version(worker), metav1.CreateOptions{})
	}
	update := func(ctx context.Context, worker int) error {
		_, err := api.CoreV1().ConfigMaps(namespace).Update(ctx, version(worker), metav1.UpdateOptions{})
		return err
	}
	rateWith := func(age string) (rate float64) {
		if err != nil {
			return 0
		}
		err = s.step(fmt.Sprintf("history-retention %s: updates for %s, %d in flight", age, span, inFlight), func() error {
			if _, err := l.Peers[0].Command(ctx, "set", "history-retention", age); err != nil {
				return err
			}
			if _, err := load.Run(ctx, inFlight, catchUp, update); err != nil {
				return err
			}
			result, err := load.Run(ctx, inFlight, span, update)
			rate = result.PerSecond
			return err
		})
		return rate
	}
	// A machine's speed drifts by more than the effect being measured, so each turn is compared with its two
	// neighbors.
	var with, without []float64
	for turn, before := 0, rateWith("off"); turn < s.times(9, 2) && err == nil; turn++ {
		kept, after := rateWith("7d"), rateWith("off")
		with, without, before = append(with, kept), append(without, (before+after)/2), after
	}
	if err != nil {
		return nil, err
	}
	var percent []float64
	for turn := range with {
		percent = append(percent, 100*with[turn]/without[turn])
	}
	return []Row{{
		What: "API updates/s, three peers that keep their past", Unit: "1/s", Measured: sampleOf(with),
		Against: "without", Reference: sampleOf(without),
	}, {
		What: "each turn of them, against the two beside it", Unit: "%", Measured: sampleOf(percent), Aim: Aim{Least: 97},
	}}, nil
}
