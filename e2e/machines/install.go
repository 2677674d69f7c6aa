package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/sim/lab"
)

// release is the commit of the last release, from which users upgrade.
const release = "e87ba6d27a0735d823511a6fdb3129898cf80764"

// traces lists everything on a host that a peer may have left.
const traces = `for place in /etc /usr /opt /root /run /var/lib /var/log; do
    find $place -xdev \( -name '*shoal*' -o -name 'peer*' \) -not -path '/var/lib/dpkg/*'
done
ip -o link | grep -o ' shl[^:@]*'; ip route show table all | grep shl; ip rule | sed 's/^/rule /'
nft list tables | grep shoal; grep shoal /proc/self/mountinfo; find /sys/fs/cgroup -name '*shoal*' -o -name 'peer*'
for process in /proc/[0-9]*; do readlink $process/exe; done | grep -E 'peer|shoal'; sysctl net.ipv4.ip_forward; true`

// webImage writes the image of the pods.
func webImage(ctx context.Context, dir, arch string) error {
	if _, err := os.Stat(filepath.Join(dir, "web.tar")); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	_, err := lab.BuildWebImage(ctx, dir, arch)
	return err
}

// fetch copies a file of m.packages to a host.
func (h *host) fetch(ctx context.Context, file, to string) error {
	_, err := h.run(ctx, "curl -fsS -o "+to+" http://"+gateway+"/"+file)
	return err
}

// apt installs a package with apt, as Ansible does, and returns the output. Changed configuration files are kept.
func (h *host) apt(ctx context.Context, which string) (string, error) {
	if err := h.fetch(ctx, which+"-"+h.arch+".deb", "/tmp/new.deb"); err != nil {
		return "", err
	}
	return h.run(ctx, "DEBIAN_FRONTEND=noninteractive apt-get install --yes -o Dpkg::Options::=--force-confold /tmp/new.deb 2>&1 && rm /tmp/new.deb")
}

func (m *machines) install(ctx context.Context) error {
	return m.installed(ctx, "new")
}

// installed installs a package on the hosts that have none. It must not start anything.
func (m *machines) installed(ctx context.Context, which string) error {
	has := make([]bool, len(m.hosts))
	err := m.each(func(h *host) error {
		before, err := h.run(ctx, traces)
		if err != nil {
			return err
		}
		has[h.number-1] = strings.Contains(before, "/usr/bin/peer\n")
		if has[h.number-1] {
			return nil
		}
		return os.WriteFile(h.file("before"), []byte(before), 0o644)
	})
	if err != nil {
		return err
	}
	bare := slices.DeleteFunc(slices.Clone(m.hosts), func(h *host) bool { return has[h.number-1] })
	return m.timed("`apt install` of the package", bare, func(h *host) error {
		said, err := h.apt(ctx, which)
		if err != nil {
			return err
		}
		if !strings.Contains(said, "systemctl enable --now peer") {
			return fmt.Errorf("%s: the package does not say how to go on: %s", h.name(), said)
		}
		_, err = h.run(ctx, "peer version && dpkg --verify shoal && ! systemctl --quiet is-active peer && ! systemctl --quiet is-enabled peer")
		return err
	})
}

func (m *machines) join(ctx context.Context) error { return m.joined(ctx, 8*time.Second) }

// joined initializes a cluster on the first host, unless it has one, and joins the hosts that are not nodes yet.
func (m *machines) joined(ctx context.Context, away time.Duration) error {
	first := m.hosts[0]
	if first.ready(ctx) != nil {
		if err := m.founded(ctx); err != nil {
			return err
		}
	}
	client, err := m.client(first)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(m.hosts), func(h *host) bool { return nodesReady(client, []*host{h})(ctx) == nil })
	if len(others) > 0 {
		if err := m.admitted(ctx, others, away); err != nil {
			return err
		}
	}
	return m.content(ctx)
}

// founded initializes a cluster on the first host, with the package's systemd unit.
func (m *machines) founded(ctx context.Context) error {
	first := m.hosts[0]
	begun := time.Now()
	if _, err := first.run(ctx, "systemctl enable --now peer"); err != nil {
		return err
	}
	if _, err := m.await(ctx, 2*time.Minute, first.name()+" is ready", first.ready); err != nil {
		return errors.Join(err, first.journal(ctx))
	}
	m.note("`systemctl enable --now peer` on the first host, until it is ready", seconds(first.theirs(time.Since(begun))))
	kubeconfig, err := first.run(ctx, "cat /var/lib/shoal/kubeconfig")
	if err != nil {
		return err
	}
	if err := os.WriteFile(m.file("kubeconfig"), []byte(kubeconfig), 0o600); err != nil {
		return err
	}
	client, err := m.client(first)
	if err != nil {
		return err
	}
	_, err = m.await(ctx, time.Minute, "its node is ready", nodesReady(client, m.hosts[:1]))
	return err
}

// admitted gives other hosts the first host's address and a token. They start at once, while the first host's peer is down for the
// given time.
func (m *machines) admitted(ctx context.Context, others []*host, away time.Duration) error {
	first := m.hosts[0]
	token, err := first.run(ctx, "peer token create --quiet")
	if err != nil {
		return err
	}
	if away > 0 {
		if _, err := first.run(ctx, "systemctl stop peer"); err != nil {
			return err
		}
	}
	err = m.among(others, func(h *host) error {
		settings := fmt.Sprintf("peer: [%s]\ntoken: %s\n", first.address(), strings.TrimSpace(token))
		_, err := h.run(ctx, "echo '"+settings+"' >>/etc/shoal/peer.yaml && systemctl enable --now peer")
		return err
	})
	if err != nil {
		return err
	}
	begun := time.Now()
	if away > 0 {
		sleep(ctx, first.ours(away))
		if _, err := first.run(ctx, "systemctl start peer"); err != nil {
			return err
		}
	}
	client, err := m.client(first)
	if err != nil {
		return err
	}
	if _, err := m.await(ctx, 3*time.Minute, "all nodes are ready", nodesReady(client, m.hosts)); err != nil {
		return errors.Join(err, m.each(func(h *host) error { return h.journal(ctx) }))
	}
	m.note("the others, while the first host is away for "+seconds(away)+", until all nodes are ready", seconds(first.theirs(time.Since(begun))))
	return nil
}

// content returns nil if no peer reports a problem.
func (m *machines) content(ctx context.Context) error {
	return m.each(func(h *host) error {
		_, err := m.await(ctx, time.Minute, "the peer of "+h.name()+" sees no problem", func(ctx context.Context) error {
			_, err := h.run(ctx, "peer status")
			return err
		})
		return err
	})
}

// journal returns the last log lines of a host's peer, as an error.
func (h *host) journal(ctx context.Context) error {
	said, err := h.run(context.WithoutCancel(ctx), "journalctl --unit peer --lines 20 --no-pager --output cat")
	return errors.Join(err, fmt.Errorf("the peer of %s said last:\n%s", h.name(), said))
}
