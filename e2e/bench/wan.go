package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/lab"
	"shoal/cli/lab/faults"
	"shoal/internal/sleep"
)

// wanLink is the link of every host. A packet crosses two links, so the round trip is 150 ms and the loss 1 % in each direction.
var wanLink = faults.Line{Delay: 150 * time.Millisecond / 4, Loss: 0.01 / 2}

// measureWAN counts what must not happen on slow, lossy links. The peers' debug logs have a line for each new leader and each gossip verdict.
func measureWAN(ctx context.Context, s *session) ([]Row, error) {
	injector := faults.New(faults.Config{})
	l, err := s.openNew(ctx, lab.Config{Peers: 5, Guests: 2, Equip: injector.Equip, Args: []string{"--log-level", "debug"}})
	if err != nil {
		return nil, err
	}
	api, err := client(l, 0)
	if err != nil {
		return nil, err
	}
	if err := s.rest(ctx); err != nil { // until replicas and leaders have spread
		return nil, err
	}
	const elected, failed = "msg=leading ", "EventMemberFailed"
	before, err := countInLogs(l, elected, failed)
	if err != nil {
		return nil, err
	}
	if before[elected] == 0 {
		return nil, fmt.Errorf("the logs have no line with %q, so elections cannot be counted", elected)
	}
	span, begun := time.Duration(s.times(600, 30))*time.Second, time.Now()
	if err := s.step(fmt.Sprintf("150 ms round trip and 1 %% loss for %s", span), func() (err error) {
		for _, host := range l.Hosts() {
			err = errors.Join(err, injector.SetLine(host, wanLink))
		}
		if err != nil {
			return err
		}
		return sleep.For(ctx, span)
	}); err != nil {
		return nil, err
	}
	after, err := countInLogs(l, elected, failed)
	if err != nil {
		return nil, err
	}
	nodes, err := api.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("%d full peers and %d guests at 150 ms and 1 %% loss for %s: leader changes", len(l.Peers), len(l.Guests), span)
	return []Row{
		countRow(what, after[elected]-before[elected]),
		countRow("  gossip verdicts against live peers", after[failed]-before[failed]),
		countRow("  live nodes lost", len(lostSince(nodes.Items, begun))),
	}, s.closeLab()
}

func countInLogs(l *lab.Lab, texts ...string) (map[string]int, error) {
	counts := map[string]int{}
	for _, peer := range l.Peers {
		log, err := os.ReadFile(peer.Log)
		if err != nil {
			return nil, err
		}
		for _, text := range texts {
			counts[text] += bytes.Count(log, []byte(text))
		}
	}
	return counts, nil
}
