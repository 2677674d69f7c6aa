package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/diff"

	"shoal/internal/rules/guest"
	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/labtest"
)

// rented is a cluster of hosts that are named after their firewalls. The last host is a guest.
type rented struct {
	*laptop
	// rules are each host's firewall rules before Shoal was installed.
	rules map[string][]string
}

// localPeer runs the command on a host of these, whose data directory is not the default.
const localPeer = "peer --data-dir /var/lib/shoal-lab-* "

const rentedSetup = "setup -F ../ssh/config root@ufw root@firewalld root@iptables root@nftables --guest root@docker"

// TestRentedHosts runs an app under Debian's systemd, behind five real firewalls.
func TestRentedHosts(t *testing.T) {
	t.Parallel()
	r := &rented{rules: map[string][]string{}}
	r.laptop = newLaptop(t, labtest.Open(t, lab.Config{Peers: 5, Idle: true}), "ufw", "firewalld", "iptables", "nftables", "docker")
	for _, h := range r.hosts {
		h.enableFirewall(t, h.name)
		r.rules[h.name] = h.ruleset(t)
		// A peer recognizes its loop devices by its data directory, and all hosts of all tests share the kernel's.
		h.write(t, "/etc/shoal/peer.yaml", fmt.Sprintf("data-dir: /var/lib/%s-%s\n", filepath.Base(r.lab.Dir), h.name))
	}
	for _, s := range []step{
		{"setup fails without consent", r.withoutConsent},
		{"setup fixes the firewalls", r.fix},
		{"the app is served", r.deploy},
		{"killing the unit harms nothing", r.killUnit},
		{"the app is served after a reboot", r.reboot},
		{"uninstall leaves no rule", r.uninstall},
	} {
		if !t.Run(s.name, s.test) {
			r.describe(t)
			return
		}
	}
}

// ruleset returns the lines of the host's nftables rules, among them those of iptables. They are sorted, because the order of chains varies.
func (h *sshHost) ruleset(t *testing.T) []string {
	t.Helper()
	return slices.Sorted(strings.Lines(h.does(t, "nft --stateless list ruleset 2>/dev/null")))
}

func (r *rented) withoutConsent(t *testing.T) {
	r.fails(t, rentedSetup, "the pod network check failed", "To fix: ", "sudo peer fix-firewall")
	for _, h := range r.hosts {
		h.refuses(t, localPeer+"check-network "+h.name, "sudo peer fix-firewall")
		if rules := strings.Join(h.ruleset(t), ""); strings.Contains(rules, "SHOAL-") || strings.Contains(rules, "filter_IN_shoal") {
			t.Errorf("the firewall of %s was changed:\n%s", h.name, rules)
		}
	}
}

func (r *rented) fix(t *testing.T) {
	r.does(t, rentedSetup+" --fix-firewall")
	r.checkNetwork(t)
}

// checkNetwork tolerates failures for a while, as a starved host may drop a probe.
func (r *rented) checkNetwork(t *testing.T) {
	t.Helper()
	polling.Until(t, time.Second, 2*soon, "peer check-network passes", func(ctx context.Context) error {
		out, err := r.try(ctx, "check-network")
		for _, h := range r.hosts {
			if err == nil && !strings.Contains(out, h.name) {
				err = fmt.Errorf("%s is missing in:\n%s", h.name, out)
			}
		}
		return err
	})
}

// rentedApp is one instance of the app, with as arguments its name, which is also its web server's host, its database's host, the image, and
// the database's volume. A request through the Ingress makes the web server resolve the database and append a row.
const rentedApp = `
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web-%[1]s}, spec: {selector: {matchLabels: {app: web-%[1]s}}, template: {
  metadata: {labels: {app: web-%[1]s}}, spec: {nodeSelector: {kubernetes.io/hostname: %[1]s}, terminationGracePeriodSeconds: 1,
    containers: [{name: main, image: %[3]q, command: [sh, -ec, 'mkdir /cgi-bin; echo "$CGI" >/cgi-bin/%[1]s; chmod +x /cgi-bin/*; exec httpd -f'],
      env: [{name: CGI, value: "#!/bin/sh\necho Content-Type: text/plain; echo; wget -qO- http://db-%[1]s:8080/append 2>&1"}]}]}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: db-%[1]s}, spec: {selector: {matchLabels: {app: db-%[1]s}}, template: {
  metadata: {labels: {app: db-%[1]s}}, spec: {nodeSelector: {kubernetes.io/hostname: %[2]s}, volumes: [{name: data, %[4]s}],
    containers: [{name: main, image: %[3]q, args: [rows, /data, db-%[1]s], volumeMounts: [{name: data, mountPath: /data}]}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web-%[1]s}, spec: {selector: {app: web-%[1]s}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: db-%[1]s}, spec: {selector: {app: db-%[1]s}, ports: [{port: 8080}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: %[1]s}, spec: {rules: [{http: {paths: [
  {path: /cgi-bin/%[1]s, pathType: Exact, backend: {service: {name: web-%[1]s, port: {number: 80}}}}]}}]}}
---`

const rentedClaim = `
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {
  storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}`

// deploy gives each host a web server, and the next host its database. The database on the first host has a replicated volume.
func (r *rented) deploy(t *testing.T) {
	r.does(t, "label namespace default "+guest.DefaultNamespaces)
	r.does(t, "image push -n default "+tools.image+" app:1")
	var manifest string
	for i, h := range r.hosts {
		next := r.hosts[(i+1)%len(r.hosts)]
		volume := "emptyDir: {}"
		if next == r.hosts[0] {
			volume = "persistentVolumeClaim: {claimName: data}"
		}
		manifest += fmt.Sprintf(rentedApp, h.name, next.name, "shoal.internal/default/app:1", volume)
	}
	must(t, os.WriteFile(filepath.Join(r.home, "app.yaml"), []byte(manifest+rentedClaim), 0o600))
	r.does(t, "apply -f ../app.yaml")
	r.servesAll(t)
}

// servesAll requests every instance through every gateway. A guest has none.
func (r *rented) servesAll(t *testing.T) {
	t.Helper()
	for _, gateway := range r.hosts[:len(r.hosts)-1] {
		for _, web := range r.hosts {
			r.appendRow(t, gateway, web.name)
		}
	}
}

// appendRow returns the identity of the database process that has written the row.
func (r *rented) appendRow(t *testing.T, gateway *sshHost, instance string) (writer string) {
	t.Helper()
	polling.Until(t, 5*often, 3*soon, "the Ingress on "+gateway.name+" serves the app on "+instance, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		body, err := r.lab.Outside.Fetch(ctx, "http://"+gateway.peer.Address+"/cgi-bin/"+instance)
		if err != nil {
			return err
		}
		if _, err := fmt.Sscanf(body, "db-"+instance+"\n%d %s", new(int), &writer); err != nil {
			return fmt.Errorf("the response is %q", body)
		}
		return nil
	})
	return writer
}

const (
	detachedPIDs = "pgrep '^peer-(gateway|volumes)'"
	leftOvers    = "journalctl --unit peer --output cat | grep -i 'left-over process' || true"
)

// restartPeer runs a command that makes systemd start another peer process, and waits until that is ready.
func (h *sshHost) restartPeer(t *testing.T, command string) {
	t.Helper()
	const mainPID = "systemctl show --property MainPID --value peer"
	const isReady = localPeer + `status -o json | grep -Eq '^ {0,4}"ready": true'`
	old := strings.TrimSpace(h.does(t, mainPID))
	h.does(t, command)
	polling.Until(t, time.Second, 2*soon, "another peer is ready", func(ctx context.Context) error {
		_, err := h.run(ctx, fmt.Sprintf(`[ "$(%s)" != %s ] && %s`, mainPID, old, isReady))
		return err
	})
}

func (r *rented) killUnit(t *testing.T) {
	h := r.hosts[0]
	instance := r.hosts[len(r.hosts)-1].name // its database is on h
	writer := r.appendRow(t, h, instance)
	pids := h.does(t, detachedPIDs)
	if len(strings.Fields(pids)) != 3 {
		t.Fatalf("the gateway and the two volume processes are %q", pids)
	}
	for _, command := range []string{"systemctl kill --signal KILL peer", "systemctl restart peer"} {
		h.restartPeer(t, command)
		if now := h.does(t, detachedPIDs); now != pids {
			t.Errorf("after %s, the gateway and the volume processes are %q, not %q", command, now, pids)
		}
		if now := r.appendRow(t, h, instance); now != writer {
			t.Errorf("after %s, the database is %s, not %s", command, now, writer)
		}
	}
	if lines := h.does(t, leftOvers); lines != "" {
		t.Errorf("systemd found processes in the unit:\n%s", lines)
	}
}

func (r *rented) reboot(t *testing.T) {
	const lastRow = "exec deployment/db-docker -- tail -n 1 /data/rows"
	row := r.does(t, lastRow)
	shutDown(t, r.hosts...)
	for _, h := range r.hosts {
		h.startSystemd(t)
	}
	for _, h := range r.hosts {
		h.awaitUnits(t)
	}
	r.servesAll(t)
	r.checkNetwork(t)
	wants(t, r.does(t, "exec deployment/db-docker -- cat /data/rows"), row)
	wants(t, r.hosts[0].does(t, "journalctl --boot -1 --unit peer --output cat"), "terminating its pods", "Stopped peer.service")
	r.hosts[len(r.hosts)-1].does(t, "iptables -S FORWARD | grep -x -- '-P FORWARD DROP'")
}

func (r *rented) uninstall(t *testing.T) {
	for _, h := range slices.Backward(r.hosts) {
		h.does(t, localPeer+"uninstall --yes --allow data-loss")
		if rules := h.ruleset(t); !slices.Equal(rules, r.rules[h.name]) {
			t.Errorf("the rules of %s have changed:\n%s", h.name, diff.Diff(r.rules[h.name], rules))
		}
		// newSSHHost has written scheduled.conf.
		const left = "grep -rli --exclude=scheduled.conf shoal /etc; find /etc /sys/fs/cgroup -iname '*shoal*'; pgrep -a '^peer'; true"
		if out := h.does(t, left); out != "" {
			t.Errorf("left on %s:\n%s", h.name, out)
		}
	}
}
