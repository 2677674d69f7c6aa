package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup/remote"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/setting"
)

const (
	pollInterval  = 500 * time.Millisecond
	readyTimeout  = 3 * time.Minute
	settleTimeout = time.Minute
)

// install installs, starts and joins what is missing.
func (r *run) install(ctx context.Context) error {
	first, joining := r.hosts[0], newHosts(r.hosts[1:])
	if err := r.each(newHosts(r.hosts), func(h *host) error { return r.installFiles(ctx, h) }); err != nil {
		return err
	}
	if err := r.each(r.hosts, func(h *host) error { return r.fixFirewall(ctx, h) }); err != nil {
		return err
	}
	// The existing peers start first and together, because each needs the others for quorum.
	starting := slices.DeleteFunc(slices.Clone(r.hosts), func(h *host) bool { return slices.Contains(joining, h) })
	err := r.each(starting, func(h *host) error {
		if h.clusterID != "" {
			return r.resume(ctx, h)
		}
		if r.restoring != nil {
			return r.restoreObjects(ctx, h)
		}
		r.say(h, "creating the cluster")
		return r.start(ctx, h, "")
	})
	for _, guests := range []bool{false, true} {
		if err == nil {
			err = r.join(ctx, first, slices.DeleteFunc(slices.Clone(joining), func(h *host) bool { return h.guest != guests }))
		}
	}
	if err != nil {
		return err
	}
	if r.ReplicatedVolumes {
		if _, err := first.shell.Run(ctx, first.peer("set", setting.ComposeClass.Name, "replicated")); err != nil {
			return first.failure(err)
		}
	}
	if err := r.each(r.hosts, func(h *host) error { return h.finish(ctx) }); err != nil {
		return err
	}
	return r.offerAllAddresses(ctx)
}

func (r *run) installFiles(ctx context.Context, h *host) error {
	if h.staged != "" {
		r.say(h, "installing version %s", h.report.Version)
		out, err := h.shell.Run(ctx, "sh "+connect.Quote(h.staged+"/install.sh")+" >/dev/null; echo "+prefixDir+"/bin/peer")
		if err != nil {
			return err
		}
		h.binary = strings.TrimSpace(out)
	}
	var err error
	h.config, err = readConfig(ctx, h.shell) // install.sh has added the default file, if there was none
	if h.renamed {
		h.config.text += fmt.Sprintf("name: %q\n", h.nodeName)
	}
	for _, flag := range h.flags {
		h.config.text += flag.name + ": " + flag.value + "\n"
	}
	if err != nil {
		return err
	}
	return r.savePublicAddress(ctx, h)
}

// start starts a new peer. The configuration is written before the unit is enabled: a host that booted without it would create its own cluster.
func (r *run) start(ctx context.Context, h *host, seed string) error {
	if err := h.write(ctx, configPath, h.config.starting(h.advertise, seed)); err != nil {
		return err
	}
	if _, err := h.shell.Run(ctx, "systemctl enable --quiet peer; systemctl restart peer"); err != nil {
		return err
	}
	return r.await(ctx, h)
}

// resume starts an existing peer if it is stopped.
func (r *run) resume(ctx context.Context, h *host) error {
	if _, err := h.status(ctx); err == nil || h.running {
		r.say(h, "already a member of cluster %s", h.clusterID)
		return r.await(ctx, h)
	}
	r.say(h, "starting the stopped peer")
	if _, err := h.shell.Run(ctx, "systemctl enable --quiet peer; systemctl start peer"); err != nil {
		return err
	}
	return r.await(ctx, h)
}

// join joins hosts of equal trust with a token that exists only meanwhile, and never appears in a command line.
func (r *run) join(ctx context.Context, first *host, hosts []*host) error {
	if len(hosts) == 0 {
		return nil
	}
	status, err := first.status(ctx)
	if err != nil {
		return first.failure(err)
	}
	create := []string{"token", "create", "--quiet", "--ttl", "15m", "--description", "peer setup"}
	if hosts[0].guest {
		create = append(create, "--guest")
	}
	token, err := first.shell.Run(ctx, first.peer(create...))
	if err != nil {
		return first.failure(err)
	}
	err = r.each(hosts, func(h *host) error {
		r.say(h, "joining through %s", status.Address)
		if err := h.write(ctx, tokenPath, token); err != nil {
			return err
		}
		return r.start(ctx, h, status.Address)
	})
	id, _, _ := strings.Cut(token, ".")
	_, _ = first.shell.Run(ctx, first.peer("token", "delete", id)) // otherwise the token expires
	return err
}

// await waits until the host's peer and its node are ready. It fails with the peer's own explanation and the end of its log.
func (r *run) await(ctx context.Context, h *host) error {
	began := time.Now()
	report := func(reason string) { r.say(h, "waiting: %s", reason) }
	poll := sleep.Poll{Every: pollInterval, Timeout: sleep.Forever, Report: report, Quiet: 15 * time.Second, Repeat: true}
	return sleep.Until(ctx, poll, func() (string, error) {
		reason, err := h.notReady(ctx)
		if err != nil {
			return "", err
		}
		if reason == "" {
			r.say(h, "node %s is ready", h.name())
		} else if _, err := h.shell.Run(ctx, "systemctl is-failed --quiet peer"); err == nil || time.Since(began) > readyTimeout {
			log, _ := h.shell.Run(ctx, "journalctl --unit peer --lines 15 --output cat --no-pager") // the reason is reported without it too
			return "", fmt.Errorf("the peer did not become ready: %s\nThe end of its log (journalctl -u peer):\n%s", reason, strings.TrimSpace(log))
		}
		return reason, nil
	})
}

// notReady returns why the peer or its node is not ready, or "". The error is that of the connection.
func (h *host) notReady(ctx context.Context) (string, error) {
	status, err := h.status(ctx)
	if err == nil && !status.Ready {
		return cmp.Or(strings.Join(status.Problems, "; "), "the peer is starting"), nil
	}
	witness := slices.ContainsFunc(status.Peers, func(p adminapi.PeerStatus) bool { return p.PeerID == status.PeerID && p.Witness })
	if err == nil && !witness && !status.Guest { // a guest has no kubeconfig, and is ready only if its node is
		const condition = `{.status.conditions[?(@.type=="Ready")]`
		var out string
		out, err = h.shell.Run(ctx, h.peer("get", "node", status.Name, "--request-timeout=10s", "-o",
			"jsonpath="+condition+".status} "+condition+".message}"))
		if ready, message, _ := strings.Cut(out, " "); err == nil && ready != "True" {
			return "the node is not ready: " + message, nil
		}
	}
	if errors.As(err, new(*remote.ScriptError)) {
		if strings.HasSuffix(err.Error(), "or use --data-dir") { // that advice does not apply while a new peer starts
			return "the peer does not respond yet", nil
		}
		return err.Error(), nil
	}
	return "", err
}

// finish removes the token and the temporary lines of the configuration.
func (h *host) finish(ctx context.Context) error {
	config, err := readConfig(ctx, h.shell)
	if err != nil || !config.unfinished {
		return err
	}
	if _, err := h.shell.Run(ctx, "rm -f "+tokenPath); err != nil {
		return err
	}
	return h.write(ctx, configPath, config.text)
}

// settle waits until the shards have their voters, so that the cluster survives a failure as soon as the command returns.
func (r *run) settle(ctx context.Context) (status *adminapi.Status, err error) {
	err = r.awaitSettled(ctx, func() (bool, error) {
		status, err = r.hosts[0].status(ctx)
		return err == nil && settled(status), err
	})
	return status, err
}

// awaitSettled only warns after settleTimeout.
func (r *run) awaitSettled(ctx context.Context, check func() (bool, error)) error {
	const reason = "the cluster is still moving its replicas"
	err := sleep.Until(ctx, sleep.Poll{Every: pollInterval, Timeout: settleTimeout}, func() (string, error) {
		done, err := check()
		return sleep.Unless(done, reason), err
	})
	if errors.Is(err, sleep.ErrTimeout) {
		r.print(r.std.Err, warning.Incomplete.Sentencef("%s, and may not tolerate a failure yet: watch `peer status`", reason))
		return nil
	}
	return err
}
