package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/examples"
)

// The workloads of examples/web.yaml and pair.
const (
	web, webPods = "app=web", 3
	db, dbPods   = "app=db", 2
)

// pair is a StatefulSet of two pods.
const pair = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {serviceName: db, replicas: 2, selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 5, containers: [
    {name: db, image: "shoal.local/web:demo", readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 1}}]}}}}`

// closed is a NetworkPolicy that denies all pods access to the pods of web. Their own hosts keep access, as
// always.
const closed = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed},
  spec: {podSelector: {matchLabels: {app: web}}, policyTypes: [Ingress]}}`

// front is a Service for the pods of pair, which no policy selects.
const front = `{apiVersion: v1, kind: Service, metadata: {name: front}, spec: {selector: {app: db}, ports: [{port: 80, targetPort: 8080}]}}`

// use runs the commands that an owner tries on a cluster's first day.
func (m *machines) use(ctx context.Context) error {
	// An interrupted run may have left its policy. After reboots, all pods of web may be on one host.
	if _, err := m.kubectl(ctx, "", "delete", "networkpolicy/closed", "deployment/web", "--cascade=foreground", "--ignore-not-found"); err != nil {
		return err
	}
	if err := m.deploy(ctx); err != nil {
		return err
	}
	if err := m.reachable(ctx); err != nil {
		return err
	}
	if err := m.platform(ctx); err != nil {
		return err
	}
	name := "http://web.default.svc.cluster.local/"
	if said, err := m.kubectl(ctx, "", "exec", "db-0", "--", "/web", "get", name); err != nil || !strings.Contains(said, "hello from web-") {
		return fmt.Errorf("a pod asks %s: %w: %s", name, err, said)
	}
	if said, err := m.kubectl(ctx, "", "logs", "db-0"); err != nil || !strings.Contains(said, "serving") {
		return fmt.Errorf("the log of db-0 is %q: %w", said, err)
	}
	if err := m.firewall(ctx); err != nil {
		return err
	}
	return m.content(ctx)
}

// importImage gives each host the pods' image for its own architecture.
func (m *machines) importImage(ctx context.Context) error {
	return m.timed("`peer image import`", m.hosts, func(h *host) error {
		if err := h.fetch(ctx, h.arch+"/web.tar", "/tmp/web.tar"); err != nil {
			return err
		}
		_, err := h.run(ctx, "peer image import /tmp/web.tar && rm /tmp/web.tar")
		return err
	})
}

// deploy brings the workloads up.
func (m *machines) deploy(ctx context.Context) error {
	if err := m.importImage(ctx); err != nil {
		return err
	}
	begun := time.Now()
	for _, manifest := range []string{string(examples.WebManifest), pair, front} {
		if err := m.apply(ctx, manifest); err != nil {
			return err
		}
	}
	if _, err := m.workloads(ctx, time.Minute); err != nil {
		return err
	}
	m.note("a Deployment of three and a StatefulSet of two, until all pods are ready", seconds(m.hosts[0].theirs(time.Since(begun))))
	return nil
}

// workloads waits until all pods are ready.
func (m *machines) workloads(ctx context.Context, limit time.Duration) (time.Duration, error) {
	client, err := m.client(m.hosts[0])
	if err != nil {
		return 0, err
	}
	return m.await(ctx, limit, "all pods are ready", func(ctx context.Context) error {
		return errors.Join(podsReady(client, web, webPods)(ctx), podsReady(client, db, dbPods)(ctx))
	})
}

// serviceIP is the address of a Service.
func (m *machines) serviceIP(ctx context.Context, name string) (string, error) {
	client, err := m.client(m.hosts[0])
	if err != nil {
		return "", err
	}
	service, err := client.CoreV1().Services(metav1.NamespaceDefault).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	return service.Spec.ClusterIP, nil
}

// reachable requests the Services from every host.
func (m *machines) reachable(ctx context.Context) error {
	for _, name := range []string{"web", "front"} {
		address, err := m.serviceIP(ctx, name)
		if err != nil {
			return err
		}
		err = m.each(func(h *host) error {
			_, err := m.await(ctx, 10*time.Second, "the Service "+name+" answers on "+h.name(), func(ctx context.Context) error {
				said, err := h.run(ctx, "curl -fsS -m 5 http://"+address+"/")
				if err == nil && !strings.Contains(said, "hello from") {
					err = fmt.Errorf("it says %q", said)
				}
				return err
			})
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// firewall restarts every host's firewall while a policy is in force: `flush ruleset` is the first line of Debian's configuration. The
// policy must hold, and Services respond again.
func (m *machines) firewall(ctx context.Context) error {
	if err := m.apply(ctx, closed); err != nil {
		return err
	}
	client, err := m.client(m.hosts[0])
	if err != nil {
		return err
	}
	address, err := m.serviceIP(ctx, "front")
	if err != nil {
		return err
	}
	pods, err := client.CoreV1().Pods(metav1.NamespaceDefault).List(ctx, metav1.ListOptions{LabelSelector: web})
	if err != nil {
		return err
	}
	answers, opened := make([]string, len(m.hosts)), make([]string, len(m.hosts))
	err = m.each(func(h *host) error {
		i := max(slices.IndexFunc(pods.Items, func(pod corev1.Pod) bool { return pod.Spec.NodeName != h.name() }), 0)
		said, err := h.run(ctx, fmt.Sprintf(flushed, pods.Items[i].Status.PodIP, address))
		if err != nil {
			return err
		}
		n := slices.Index(m.hosts, h)
		var through, after int
		if _, err := fmt.Sscan(said, &through, &after); err != nil {
			return fmt.Errorf("%s: %w: %s", h.name(), err, said)
		}
		if after >= 10000 {
			return fmt.Errorf("%s: no Service answers 10 s after its firewall restarted; %d requests came through a policy", h.name(), through)
		}
		opened[n], answers[n] = fmt.Sprint(through), seconds(time.Duration(after)*time.Millisecond)
		return nil
	})
	if err != nil {
		return err
	}
	m.noteEach("`systemctl restart nftables` under a policy that closes pods: requests that came through", opened)
	m.noteEach("… until Services respond again", answers)
	_, err = m.kubectl(ctx, "", "delete", "networkpolicy", "closed")
	return err
}

// flushed runs during a firewall restart. It repeatedly requests a pod that a policy isolates, from a pod on this host, and requests a
// Service until it responds. It prints how many requests got through, and after how many milliseconds the Service responded. TCP would
// retransmit a lost SYN only after a second, so a new request to the Service starts ten times as often.
const flushed = `set -e
pod=$(pgrep -xo web)
closed() { ! nsenter --target "$pod" --net curl -fs -m 1 http://%s:8080/ >/dev/null; }
now() { date +%%s%%3N; }
until=$(($(now) + 10000))
until closed; do [ "$(now)" -lt "$until" ]; done
touch /run/asking
( while [ -e /run/asking ]; do closed || echo; done >/run/opened ) &
systemctl restart nftables
begun=$(now)
until curl -fs -m 1 --connect-timeout 0.1 http://%s/ >/dev/null; do [ "$(now)" -lt $((begun + 10000)) ] || break; done
ended=$(now)
sleep 1
rm /run/asking
wait
echo "$(wc -l </run/opened) $((ended - begun))"`

// unchanged reports which containers of the workloads have been replaced since.
func unchanged(ctx context.Context, client kubernetes.Interface, before []string) error {
	after, err := containers(ctx, client, "app")
	if err == nil && !slices.Equal(before, after) {
		err = fmt.Errorf("containers were\n  %s\nand are\n  %s", strings.Join(before, "\n  "), strings.Join(after, "\n  "))
	}
	return err
}
