package setup

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"shoal/cli/client/setup/remote"
)

// removal is the departure of the first host. In a replacement, the second host is its successor.
type removal struct {
	evacuation
	kubeconfig *kubeconfig
	// left says that an earlier run got as far as `peer leave`.
	left bool
}

// remove is `peer node remove` and `replace`.
func (r *run) remove(ctx context.Context) error {
	m, err := r.planRemoval(ctx)
	if err == nil && !m.left {
		if !r.DryRun && !r.Yes {
			r.offerFirewallFix(ctx)
		}
		err = r.approve(ctx, "Continue?")
	} else if err == nil && r.DryRun {
		err = errDryRun
	}
	if err != nil {
		return r.unchanged(err)
	}
	old := r.hosts[0]
	if !m.left {
		err = r.depart(ctx, m)
	}
	if err == nil {
		_, err = old.shell.Run(ctx, "systemctl disable --quiet peer")
		err = old.failure(err)
	}
	if err != nil {
		return fmt.Errorf("%w\nRun the same command again to continue", err)
	}
	if r.replacing {
		r.awaitVoters(ctx, r.hosts[1])
	}
	r.print(r.std.Out, fmt.Sprintf("Host %s has left the cluster. `peer uninstall` there removes Shoal.", old.target))
	return nil
}

func (r *run) planRemoval(ctx context.Context) (m removal, err error) {
	if err := checkTimeout(r.timeout); err != nil {
		return m, err
	}
	if m.kubeconfig, err = openKubeconfig(r.Kubeconfig); err != nil {
		return m, err
	}
	if err := r.open(ctx); strings.Contains(fmt.Sprint(err), remote.ErrConnection.Error()) && r.hosts[0].shell == nil {
		return m, fmt.Errorf("%w\nIf that host is gone for good, see `peer help node-maintenance remove-a-failed-node`", err)
	} else if err != nil {
		return m, err
	}
	old := r.hosts[0]
	m.left = old.left && old.clusterID == ""
	if m.left {
		if r.replacing && r.hosts[1].clusterID == "" {
			return m, old.failure(errors.New("it has already left its cluster: add the new host with `peer node add`"))
		}
		return m, nil
	}
	if err := old.checkMember(ctx); err != nil {
		return m, old.failure(err)
	}
	flags := []string{"--leave"}
	heading := "Remove " + old.name() + ":"
	if r.replacing {
		if !old.servesAPI() {
			return m, old.failure(errors.New("it is a guest or a witness: add the new host with `peer node add`, and then run `peer node remove`"))
		}
		if err := r.checkSuccessor(ctx, m.kubeconfig); err != nil {
			return m, err
		}
		flags = append(flags, "--successor", r.hosts[1].name())
		heading = fmt.Sprintf("Replace %s with %s, which gets its labels, taints and local volumes:", old.name(), r.hosts[1].name())
	} else if err := m.kubeconfig.chooseName(r.Name, old.clusterID); err != nil {
		return m, err
	}
	if m.evacuation, err = r.evacuation(ctx, old, flags...); err != nil {
		return m, old.failure(err)
	}
	plan, err := m.plan(ctx)
	if err != nil {
		return m, old.failure(err)
	}
	return m, r.show(old, heading, plan)
}

// checkSuccessor checks the second host like any host that is added.
func (r *run) checkSuccessor(ctx context.Context, k *kubeconfig) error {
	successor := r.hosts[1]
	if _, err := r.checkHosts(ctx, k); err != nil {
		return err
	}
	if successor.clusterID != "" && successor.running {
		if err := successor.checkMember(ctx); err != nil && !errors.As(err, new(*remote.ScriptError)) { // its peer may be starting
			return successor.failure(err)
		}
	}
	if successor.witness || successor.report.Witness {
		return successor.failure(errors.New("it is a witness, which runs no pods"))
	}
	return nil
}

// depart joins the successor, empties the host, and lets it leave.
func (r *run) depart(ctx context.Context, m removal) error {
	old := m.host
	if r.replacing {
		if err := r.install(ctx); err != nil {
			return err
		}
		if err := r.verifySuccessor(ctx, old); err != nil {
			return err
		}
	}
	r.say(old, "moving its pods and volumes")
	if err := r.relay(ctx, m.controller, old, m.script("run")); err != nil {
		return old.failure(err)
	}
	// The kubeconfig comes first: afterwards, a repeated command has no peer to ask.
	if old.servesAPI() {
		if err := r.renewKubeconfig(ctx, m.kubeconfig, old); err != nil {
			return err
		}
	}
	return old.failure(r.relay(ctx, old, old, old.peer("leave")))
}

// renewKubeconfig saves the cluster's kubeconfig without the host that leaves.
func (r *run) renewKubeconfig(ctx context.Context, k *kubeconfig, old *host) error {
	fetched, err := old.fetchKubeconfig(ctx)
	if err != nil {
		return err
	}
	delete(fetched.Clusters, old.name())
	if !r.chooseServers(ctx, k, fetched, old.clusterID) {
		return fmt.Errorf("this machine reaches the API on no node but %s, which has not left: open that port on another node, and "+
			"run `peer setup` for that node (`peer help setup`)", old.name())
	}
	if err := k.save(fetched); err != nil {
		return fmt.Errorf("the kubeconfig could not be saved: %w", err)
	}
	r.print(r.std.Out, fmt.Sprintf("The current context in %s is %q, without %s.", k.path, k.name, old.name()))
	return nil
}

// awaitVoters lets the next host go as soon as this command returns. It only warns: the host has left.
func (r *run) awaitVoters(ctx context.Context, h *host) {
	_ = r.awaitSettled(ctx, func() (bool, error) { // it fails only when ctx ends
		status, err := h.status(ctx)
		return err == nil && settled(status), nil
	})
}
