package bench

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/bench/load"
)

// measureHistory replaces ConfigMaps through the API of three peers that keep their past, and that keep none, by turns.
func measureHistory(ctx context.Context, s *session) ([]Row, error) {
	const namespace, span = "bench-history", 6 * time.Second // three rounds of an archive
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
	rates, ages := map[string][]float64{}, []string{"7d", "off", "off", "7d"}
	for turn := -1; turn < s.times(20, 4) && err == nil; turn++ { // the first warms up
		age := ages[max(turn, 0)%len(ages)]
		err = s.step(fmt.Sprintf("past-age %s: updates for %s, %d in flight", age, span, inFlight), func() error {
			if _, err := l.Peers[0].Command(ctx, "set", "past-age", age); err != nil {
				return err
			}
			result, err := load.Run(ctx, inFlight, span, func(ctx context.Context, worker int) error {
				_, err := api.CoreV1().ConfigMaps(namespace).Update(ctx, version(worker), metav1.UpdateOptions{})
				return err
			})
			if turn >= 0 {
				rates[age] = append(rates[age], result.PerSecond)
			}
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	return []Row{{
		What: "API updates/s, three peers that keep their past", Unit: "1/s", Measured: sampleOf(rates["7d"]),
		Against: "without", Reference: sampleOf(rates["off"]), Aim: Aim{LeastRatio: 0.97},
	}}, nil
}
