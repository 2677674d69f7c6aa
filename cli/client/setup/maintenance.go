package setup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup/remote"
	"shoal/peer/maintenance/evacuate"
	"shoal/peer/wire/adminapi"
)

// checkMember makes sure that a host runs a peer, and notes whether that is a witness.
func (h *host) checkMember(ctx context.Context) error {
	switch {
	case h.removed:
		return errors.New("it was removed from its cluster")
	case h.clusterID == "" || h.binary == "":
		return errors.New("it belongs to no cluster")
	}
	status, err := h.status(ctx)
	if err != nil {
		return err
	}
	h.witness = slices.ContainsFunc(status.Peers, func(p adminapi.PeerStatus) bool { return p.PeerID == status.PeerID && p.Witness })
	return nil
}

func (h *host) servesAPI() bool { return !h.witness && !h.joinedAsGuest }

// controller returns the full peer that acts for a host: the host itself, another named one, or one whose login the kubeconfig has.
func (r *run) controller(ctx context.Context, h *host) (*host, error) {
	for _, other := range slices.Concat([]*host{h}, r.hosts, r.helpers) {
		if other.clusterID == h.clusterID && other.servesAPI() {
			return other, nil
		}
	}
	found, err := r.recordedPeer(ctx, h.clusterID)
	if err != nil {
		return nil, withAdvice("it is a guest or a witness, for which a full peer has to act", err)
	}
	return found, nil
}

// recordedPeer connects to a full peer with a login that `peer setup` has saved. Without a clusterID it takes the current context's cluster.
func (r *run) recordedPeer(ctx context.Context, clusterID string) (*host, error) {
	config, err := pathOptions(r.Kubeconfig).GetStartingConfig()
	if err != nil {
		return nil, err
	}
	return r.firstFullPeer(ctx, config, clusterID)
}

// firstFullPeer tries the logins of a cluster in turn.
func (r *run) firstFullPeer(ctx context.Context, config *clientcmdapi.Config, clusterID string) (_ *host, err error) {
	clusterID, logins := recordedLogins(config, clusterID)
	failures := errors.New("the kubeconfig has no login of a running full peer; `peer setup HOST` saves one")
	for _, target := range logins {
		h := &host{target: target}
		r.helpers = append(r.helpers, h)
		r.say(h, "connecting")
		if err = r.dial(ctx, h); err == nil && h.clusterID != clusterID {
			err = errors.New("it no longer belongs to the cluster")
		}
		if err == nil {
			if err := checkLevels(h); err != nil {
				return nil, err
			}
			err = h.checkMember(ctx)
		}
		if err == nil && h.servesAPI() {
			return h, nil
		}
		h.clusterID = "" // it is no controller
		failures = errors.Join(failures, h.failure(err))
	}
	return nil, failures
}

// recordedLogins returns the logins of a cluster's hosts, that of the current context first.
func recordedLogins(config *clientcmdapi.Config, clusterID string) (string, []remote.Target) {
	names := slices.Sorted(maps.Keys(config.Clusters))
	if current := config.Contexts[config.CurrentContext]; current != nil && config.Clusters[current.Cluster] != nil {
		names = append([]string{current.Cluster}, names...)
		if clusterID == "" {
			clusterID = connect.RecordedOrigin(config.Clusters[current.Cluster]).ClusterID
		}
	}
	var targets []remote.Target
	for _, name := range names {
		origin := connect.RecordedOrigin(config.Clusters[name])
		target, err := remote.ParseTarget(origin.Login.Target)
		target.Port = origin.Login.Port
		if err == nil && clusterID != "" && origin.ClusterID == clusterID && !slices.Contains(targets, target) {
			targets = append(targets, target)
		}
	}
	return clusterID, targets
}

// evacuation is the reboot or departure of a host, as its controller prepares it.
type evacuation struct {
	host, controller *host
	// flags are those of `peer evacuate`.
	flags []string
}

func (r *run) evacuation(ctx context.Context, h *host, flags ...string) (evacuation, error) {
	controller, err := r.controller(ctx, h)
	if r.allowOutage {
		flags = append(flags, "--allow-outage")
	}
	return evacuation{host: h, controller: controller, flags: append(flags, "--timeout", r.timeout.String())}, err
}

func (e evacuation) script(stage string) string {
	return e.controller.peer(slices.Concat([]string{"evacuate", stage, e.host.name()}, e.flags)...)
}

func (e evacuation) plan(ctx context.Context) (plan evacuate.Plan, err error) {
	err = e.controller.decode(ctx, e.script("plan"), &plan)
	return plan, err
}

// show prints a host's plan, and returns its refusals.
func (r *run) show(h *host, heading string, plan evacuate.Plan) (refusals error) {
	r.print(r.std.Out, heading)
	for _, step := range plan.Steps {
		r.print(r.std.Out, "  "+step.String())
	}
	if len(plan.Steps)+len(plan.Refusals) == 0 {
		r.print(r.std.Out, "  no service is affected")
	}
	for _, note := range plan.Notes {
		r.print(r.std.Out, "  note: "+note)
	}
	for _, refusal := range plan.Refusals {
		refusals = errors.Join(refusals, h.failure(errors.New(refusal)))
	}
	return refusals
}

// relay runs a script on a host, and prints its lines as those of about.
func (r *run) relay(ctx context.Context, on, about *host, script string) error {
	on.shell.Follow(func(line string) {
		if line != "" {
			r.say(about, "%s", line)
		}
	})
	_, err := on.shell.Run(ctx, script)
	return err
}

// errDryRun ends a command after its plan.
var errDryRun = errors.New("dry run")

// approve returns nil if the user accepts the printed plan.
func (r *run) approve(ctx context.Context, question string) error {
	if r.DryRun {
		return errDryRun
	}
	return r.ConfirmPiped(ctx, r.std, question)
}

// unchanged is the result of a command that ends before its first change.
func (r *run) unchanged(err error) error {
	switch {
	case errors.Is(err, errDryRun):
		r.print(r.std.Out, "Dry run: no host was changed.")
		return nil
	case isLevelError(err), strings.HasSuffix(err.Error(), "nothing was changed"):
		return err
	}
	return fmt.Errorf("%w\nNo host was changed", err)
}

func checkTimeout(timeout time.Duration) error {
	if timeout <= 0 {
		return fmt.Errorf("--timeout %s is not a positive duration", timeout)
	}
	return nil
}
