package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"shoal/internal/netreport"
)

// verify tests that every host runs pods, and that their network works.
func (r *run) verify(ctx context.Context) error {
	const state = "%w\nThe cluster runs and your kubeconfig is saved, but "
	if err := r.checkPods(ctx, r.hosts); err != nil {
		return fmt.Errorf(state+"the pod check failed: fix that, and run the same command again (details: peer check-pods)\n"+cordonAdvice, err)
	}
	if err := r.checkNetwork(ctx, r.hosts); err != nil {
		return fmt.Errorf(state+"the pod network check failed: fix that, and run the same command again (details: peer check-network)", err)
	}
	return nil
}

const cordonAdvice = "A node that fails still gets pods: `peer cordon NODE` prevents that"

// verifySuccessor is verify for `peer node replace`, before anything moves to the new host.
func (r *run) verifySuccessor(ctx context.Context, old *host) error {
	successor := r.hosts[1:]
	err := r.checkPods(ctx, successor)
	if err == nil {
		err = r.checkNetwork(ctx, successor)
	}
	if err != nil {
		return fmt.Errorf("%w\nNode %s has joined, but this run has moved nothing to it, and %s is still a member. "+cordonAdvice,
			err, successor[0].name(), old.name())
	}
	return nil
}

func (r *run) checkPods(ctx context.Context, hosts []*host) error {
	return r.each(hosts, func(h *host) error {
		result, err := h.runCheck(ctx, "check-pods")
		if err != nil {
			return err
		}
		return r.judge(h, result, "a test pod works", "no test pod was started")
	})
}

func (r *run) checkNetwork(ctx context.Context, hosts []*host) error {
	return r.each(hosts, func(h *host) error {
		result, err := h.runCheck(ctx, "check-network")
		if err == nil && slices.ContainsFunc(result.Failures(), func(p netreport.Probe) bool { return p.Name == netreport.Tunnel }) {
			result, err = h.runCheck(ctx, "check-network") // a busy node may not have added a new node to its tunnel yet
		}
		if err != nil {
			return err
		}
		return r.judge(h, result, "the pod network works", "the pod network was not checked")
	})
}

// judge returns the failure of a check, or prints that it passed or was skipped.
func (r *run) judge(h *host, result netreport.Node, passed, skipped string) error {
	switch result.Outcome {
	case netreport.Passed:
		r.say(h, "%s", passed)
	case netreport.Skipped:
		r.say(h, "%s: %s", skipped, result.Detail)
	default:
		return errors.New(result.Message())
	}
	return nil
}

// runCheck runs `peer check-pods` or `peer check-network` for the host's own node.
func (h *host) runCheck(ctx context.Context, command string) (netreport.Node, error) {
	// A failed check exits with 1 too, after it has printed its result.
	out, err := h.shell.Run(ctx, "result=$("+h.peer(command, "-o", "json", h.name())+`) || [ -n "$result" ]; printf %s "$result"`)
	if err != nil {
		return netreport.Node{}, err
	}
	var results []netreport.Node
	if err := json.Unmarshal([]byte(out), &results); err != nil || len(results) != 1 {
		return netreport.Node{}, fmt.Errorf("peer %s printed no result: %q", command, out)
	}
	return results[0], nil
}
