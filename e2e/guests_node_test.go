package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
)

// branchLab adds a guest, and a guest behind NAT. Each runs a pod of its own name.
type branchLab struct {
	*cluster
	guest, hidden *lab.Peer
}

// runAtBranchSites does to guests what happens far from the full peers.
func (g *guestLab) runAtBranchSites(t *testing.T) {
	b, token := &branchLab{cluster: g.cluster}, g.token
	b.guest = b.joinGuest(t, "shop", token)
	var err error
	b.hidden, err = b.AddGuestBehindNAT()
	must(t, err)
	must(t, b.hidden.Boot(t.Context(), b.Peers[0].Address, "--token", token, "--behind-nat"))
	_, err = b.hidden.Command(t.Context(), "image", "import", tools.image)
	must(t, err)
	for _, host := range []*lab.Peer{b.guest, b.hidden} {
		b.apply(t, invited, secretPod(host.Name, host.Name))
		b.podIs(t, invited, host.Name, "ready", ready)
	}
	for _, step := range []step{
		{"LogsAndExecThroughEveryPeer", b.logsAndExec},
		{"KubeletPort", b.kubeletPort},
		{"FeedersFailInTurn", b.feedersFail},
		{"ContainersRestartWhileCutOff", b.restartWhileCutOff},
		{"AddressChanges", b.addressChanges},
		{"TokensFollowTheirKey", b.tokensFollowTheirKey},
		{"Upgrade", b.upgrade},
		{"Leave", b.leave},
	} {
		t.Run(step.name, step.test)
	}
}

func (b *branchLab) logsAndExec(t *testing.T) {
	for _, peer := range b.Peers {
		for _, host := range []*lab.Peer{b.guest, b.hidden} {
			polling.Until(t, often, soon, "logs and exec on "+host.Name+" through "+peer.Name, func(ctx context.Context) error {
				logs, err := peer.Command(ctx, "logs", "-n", invited, host.Name)
				out, execErr := peer.Command(ctx, "exec", "-n", invited, host.Name, "--", "cat", "/secret/key")
				if !strings.Contains(logs, "serving") || !strings.Contains(out, secretValue(host.Name)) {
					return errors.Join(fmt.Errorf("logs %q, exec %q", logs, out), err, execErr)
				}
				return nil
			})
		}
	}
}

// kubeletPort scrapes a guest as Prometheus does, and verifies the certificate.
func (b *branchLab) kubeletPort(t *testing.T) {
	config, err := b.Config(0)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(config.CAData)
	admin, err := tls.X509KeyPair(config.CertData, config.KeyData)
	must(t, err)
	scrape := func(certificates ...tls.Certificate) (int, string) {
		client := &http.Client{Timeout: soon, Transport: &http.Transport{
			DialContext: b.Peers[1].Host.Dial, TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: certificates}, DisableKeepAlives: true,
		}}
		response, err := client.Get("https://" + net.JoinHostPort(b.guest.Address, "10250") + "/pods")
		must(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		must(t, err)
		return response.StatusCode, string(body)
	}
	if code, _ := scrape(); code != http.StatusUnauthorized {
		t.Errorf("without credentials: status %d", code)
	}
	_, pods := scrape(admin)
	wants(t, pods, `"name":"`+b.guest.Name+`"`)
}

// feeder waits until the guest is ready with another feeder than former, and returns that feeder and another full peer.
func (b *branchLab) feeder(t *testing.T, former *lab.Peer) (feeder, other *lab.Peer) {
	t.Helper()
	awaitStatus(t, b.guest, "it has a new feeder", func(s *adminapi.Status) error {
		i := slices.IndexFunc(b.Peers, func(p *lab.Peer) bool { return p.Name == s.Feeder })
		if i < 0 || b.Peers[i] == former || !s.Ready {
			return fmt.Errorf("its feeder is %q, its problems %q", s.Feeder, s.Problems)
		}
		feeder, other = b.Peers[i], b.Peers[(i+1)%len(b.Peers)]
		return nil
	})
	return feeder, other
}

// feedersFail cuts the power of one feeder, so that no connection is closed, and stops the next while the guest is down.
func (b *branchLab) feedersFail(t *testing.T) {
	before := identities([]corev1.Pod{*b.podIs(t, invited, b.guest.Name, "ready", ready)})
	first, other := b.feeder(t, nil)
	must(t, b.Cut(first))
	b.feeder(t, first)
	polling.Until(t, often, soon, "a pod is created", func(ctx context.Context) error {
		_, err := other.Command(ctx, "run", "-n", invited, "late", "--image", testImage, "--overrides", `{"spec":{"nodeName":"shop"}}`,
			"--", "serve", "8080")
		if err != nil && strings.Contains(err.Error(), "AlreadyExists") {
			return nil
		}
		return err
	})
	_, err := other.Command(t.Context(), "wait", "-n", invited, "pod/late", "--for=condition=Ready", "--timeout", soon.String())
	must(t, errors.Join(err, b.Reconnect(first)))
	b.back(t, first)

	second, _ := b.feeder(t, nil)
	must(t, errors.Join(b.guest.Stop(t.Context()), second.KillProcess(), b.guest.Start()))
	b.feeder(t, second)
	b.back(t, second)
	if after := identities([]corev1.Pod{*b.podIs(t, invited, b.guest.Name, "ready", ready)}); after != before {
		t.Errorf("containers before:\n%s\nafter:\n%s", before, after)
	}
	b.logsAndExec(t)
}

// restartWhileCutOff has containers that note each start in a directory of the host, and exit when they find a file there.
func (b *branchLab) restartWhileCutOff(t *testing.T) {
	dir := t.TempDir()
	const pod = `
---
{apiVersion: v1, kind: Pod, metadata: {name: %[1]s}, spec: {nodeName: shop, tolerations: [{operator: Exists}], terminationGracePeriodSeconds: 1,
  automountServiceAccountToken: %[4]t,
  containers: [{name: main, image: %[2]q, env: [{name: WORD, valueFrom: {%[5]s: {name: words, key: word}}}],
    command: [sh, -c, "echo $WORD $(cat /config/word) >>/host/%[1]s; until rm /host/%[1]s.exit 2>/dev/null; do sleep 0.2; done"],
    volumeMounts: [{name: host, mountPath: /host}, {name: config, mountPath: /config}]}],
  volumes: [{name: host, hostPath: {path: %[3]q}}, {name: config, configMap: {name: words}}]}}`
	b.kubectl(t, "-n", invited, "create", "configmap", "words", "--from-literal=word=open")
	b.kubectl(t, "-n", invited, "create", "secret", "generic", "words", "--from-literal=word=sesame")
	b.apply(t, invited, fmt.Sprintf(pod, "plain", testImage, dir, false, "configMapKeyRef")+
		fmt.Sprintf(pod, "token", testImage, dir, true, "configMapKeyRef")+fmt.Sprintf(pod, "secret", testImage, dir, false, "secretKeyRef"))
	lines := map[string]string{"plain": "open open\n", "token": "open open\n", "secret": "sesame open\n"}
	starts := map[string]int{}
	start := func(when string, names ...string) {
		for _, name := range names {
			starts[name]++
		}
		polling.Until(t, often, 2*soon, fmt.Sprint(names, " start ", when), func(context.Context) error {
			for name, line := range lines {
				if got, _ := os.ReadFile(filepath.Join(dir, name)); string(got) != strings.Repeat(line, starts[name]) {
					return fmt.Errorf("%s has noted %q, want %d starts", name, got, starts[name])
				}
			}
			return nil
		})
	}
	exit := func(name string) { must(t, os.WriteFile(filepath.Join(dir, name+".exit"), nil, 0o600)) }
	start("with a feeder", "plain", "token", "secret")
	time.Sleep(stateSaved) // wall time: the guest must save its state within that time

	must(t, b.SetLoss(apart(b.guest, b.Peers...)...))
	defer func() { must(t, b.SetLoss()) }()
	awaitStatus(t, b.Peers[0], "it reports the guest", func(s *adminapi.Status) error {
		if !slices.ContainsFunc(s.Problems, func(p string) bool { return strings.Contains(p, "shop is unreachable") }) {
			return fmt.Errorf("its problems: %q", s.Problems)
		}
		return nil
	})
	exit("secret")
	start("without a feeder", "secret")
	must(t, errors.Join(b.guest.KillProcess(), b.guest.Start()))
	exit("token")
	start("after a restart of the peer", "token")
	must(t, errors.Join(b.guest.PowerOff(), b.guest.Start()))
	start("after a power cut", "plain")
	time.Sleep(15 * time.Second) // wall time: for the first 10 s, their restart back-off alone keeps the other two from starting
	start("once the back-off has ended")
	must(t, b.SetLoss())
	start("with a feeder again", "token", "secret")
	b.kubectl(t, "-n", invited, "delete", "pod", "plain", "token", "secret")
}

func (b *branchLab) addressChanges(t *testing.T) {
	must(t, b.guest.Stop(t.Context()))
	addressChanges(t, b.cluster, b.guest)
	b.logsAndExec(t)
	b.kubeletPort(t)
	b.answers(t, "the guest's pod", b.Peers[0].Host, b.serviceIP(t, invited, "shop"), "shop")
}

func (b *branchLab) tokensFollowTheirKey(t *testing.T) {
	const read = "cat /var/run/secrets/kubernetes.io/serviceaccount/token"
	keyOf := func() string {
		header, _, _ := strings.Cut(b.in(t, invited, "shop", read), ".")
		return header
	}
	before := keyOf()
	b.says(t, "rotate", "tokens")
	polling.Until(t, often, soon, "the pod has a token of the new key", func(context.Context) error {
		if keyOf() == before {
			return errors.New("its token names the old key")
		}
		return nil
	})
}

func (b *branchLab) upgrade(t *testing.T) {
	before, newer := identities([]corev1.Pod{*b.podIs(t, invited, "shop", "ready", ready)}), newerPeer(t)
	if _, err := b.guest.Command(t.Context(), "upgrade", newer); err == nil || !strings.Contains(err.Error(), "on a full peer") {
		t.Errorf("on a guest: %v", err)
	}
	out, err := b.Peers[0].Command(t.Context(), "upgrade", newer)
	must(t, err)
	full, guests, _ := strings.Cut(out, "All 3 full peers run the new binary")
	wants(t, guests, "shop: version "+newerVersion, " guests run the new binary")
	if strings.Contains(full, "shop") {
		t.Errorf("a guest was upgraded before the full peers:\n%s", out)
	}
	awaitStatus(t, b.Peers[1], "it knows the guests' versions", func(s *adminapi.Status) error {
		if len(s.Guests) == 0 || slices.ContainsFunc(s.Guests, func(g adminapi.PeerStatus) bool { return g.Version != newerVersion }) {
			return fmt.Errorf("%+v", s.Guests)
		}
		return nil
	})
	if after := identities([]corev1.Pod{*b.podIs(t, invited, "shop", "ready", ready)}); after != before {
		t.Errorf("containers before:\n%s\nafter:\n%s", before, after)
	}
}

// leave also joins again, as a host does that is sent to another site.
func (b *branchLab) leave(t *testing.T) {
	volume := "pv/" + b.kubectl(t, "-n", invited, "get", "pvc", "shop", "-o", "jsonpath={.spec.volumeName}")
	b.kubectl(t, "-n", invited, "delete", "pod/shop", "pvc/shop")
	b.kubectl(t, "wait", volume, "--for=jsonpath={.status.phase}=Released", "--timeout=60s")
	b.kubectl(t, "delete", volume, "--timeout=60s")
	polling.Until(t, often, soon, "the guest deletes its released volume", func(context.Context) error {
		if left, _ := filepath.Glob(filepath.Join(b.guest.Dir, "volumes", "pvc-*")); len(left) > 0 {
			return fmt.Errorf("it has %v", left)
		}
		return nil
	})
	out, err := b.guest.Command(t.Context(), "leave")
	must(t, err)
	wants(t, out, "left the cluster")
	<-b.guest.Exited()
	if _, err := b.client.CoreV1().Nodes().Get(t.Context(), "shop", metav1.GetOptions{}); !apierrors.IsNotFound(err) || b.guest.ExitCode() != 0 {
		t.Errorf("its Node: %v; its exit code: %d", err, b.guest.ExitCode())
	}
	token, err := b.Token(t.Context(), true)
	must(t, err)
	must(t, b.guest.Boot(t.Context(), b.Peers[0].Address, "--token", token))
	b.nodeIs(t, "shop", corev1.ConditionTrue)
	_, err = b.guest.Command(t.Context(), "leave")
	must(t, err)
	_, err = b.hidden.Command(t.Context(), "leave")
	wants(t, fmt.Sprint(err), "is only on "+b.hidden.Name, "nothing was changed", "--allow data-loss")
	_, err = b.hidden.Command(t.Context(), "leave", "--allow", "data-loss")
	must(t, err)
}
