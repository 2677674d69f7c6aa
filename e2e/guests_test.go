package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	"shoal/internal/testkit/polling"
	"shoal/peer/pki"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
)

// The pods of the namespace invited may run on guests, those of uninvited may not.
const invited, uninvited = "invited", "uninvited"

// guestLab has three full peers and two guests. The tests act with the identity of guest-1, whose name is a prefix of the other's.
type guestLab struct {
	*cluster
	stolen, neighbour *lab.Peer
	token             string
}

// TestGuests uses guests as their owner does, and then as somebody who has root on one of them. Each row of the table in docs/security.md is a
// subtest. Each shows that what it tries works for a full peer, or for the guest's own objects.
func TestGuests(t *testing.T) {
	t.Parallel()
	g := openGuestLab(t)
	for _, step := range []step{
		{"RunPodsAndServeThem", g.runPods},
		{"CheckTheirNetwork", g.checkTheirNetwork},
		{"RunTestPods", g.runTestPods},
		{"HoldNoKey", g.holdNoKey},
		{"CallOnlyTheirServices", g.callOnlyTheirServices},
		{"ReturnWithoutKeys", g.returnWithoutKeys},
		{"TrustOnlyKnownPeers", g.trustOnlyKnownPeers},
		{"RelayWithoutSeeing", g.relayWithoutSeeing},
		{"ReadOnlyTheirOwn", g.readOnlyTheirOwn},
		{"AttractNoUninvitedPod", g.attractNoUninvitedPod},
		{"CannotChangeTheirNode", g.cannotChangeTheirNode},
		{"CaptureNoService", g.captureNoService},
		{"GetNoForeignImage", g.getNoForeignImage},
		{"CarryNothingOfOthers", g.carryNothingOfOthers},
		{"ProvisionOnlyTheirClaims", g.provisionOnlyTheirClaims},
		{"OutliveAllFullPeers", g.outliveAllFullPeers},
		{"RunAtBranchSites", g.runAtBranchSites},
		{"TakeNoNames", g.takeNoNames},
		{"FloodOnlyThemselves", g.floodOnlyThemselves},
		{"AreRevokedWithoutNewKeys", g.areRevoked},
		{"ChangeTrust", g.changeTrust},
	} {
		t.Run(step.name, step.test)
	}
}

func openGuestLab(t *testing.T) *guestLab {
	g := &guestLab{cluster: openCluster(t, 3)}
	awaitShards(t, g.Peers[0], 3, 0)
	var err error
	g.token, err = g.Token(t.Context(), true)
	must(t, err)
	g.stolen, g.neighbour = g.joinGuest(t, "guest-1", g.token), g.joinGuest(t, "guest-10", g.token)
	g.kubectl(t, "create", "namespace", uninvited)
	g.invite(t, invited)
	g.apply(t, invited, secretPod("own", g.stolen.Name)+secretPod("neighbours", g.neighbour.Name))
	g.apply(t, uninvited, secretPod("private", g.Peers[0].Name))
	for name, namespace := range map[string]string{"own": invited, "neighbours": invited, "private": uninvited} {
		g.podIs(t, namespace, name, "ready", ready)
	}
	return g
}

// joinGuest adds a guest with the test image.
func (c *cluster) joinGuest(t *testing.T, name, token string) *lab.Peer {
	t.Helper()
	host, err := c.AddGuest()
	must(t, err)
	host.Name = name
	c.bootGuest(t, host, token)
	return host
}

func (c *cluster) bootGuest(t *testing.T, host *lab.Peer, token string) {
	t.Helper()
	must(t, host.Boot(t.Context(), c.Peers[0].Address, "--token", token))
	_, err := host.Command(t.Context(), "image", "import", tools.image)
	must(t, err)
}

// invite creates a namespace whose pods may run on guests.
func (c *cluster) invite(t *testing.T, namespace string) {
	c.kubectl(t, "create", "namespace", namespace)
	c.kubectl(t, "label", "namespace", namespace, guest.DefaultNamespaces)
}

// secretValue is the content of the Secret of a secretPod.
func secretValue(name string) string { return "the-secret-of-" + name + "-and-of-nobody-else" }

// secretPod is a web server on a node, with a Secret, a ServiceAccount, a local volume and a Service, all of the same name.
func secretPod(name, node string) string {
	return fmt.Sprintf(`
---
{apiVersion: v1, kind: Secret, metadata: {name: %[1]s}, stringData: {key: %[4]s}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: %[1]s}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %[1]s}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: %[1]s}, spec: {selector: {app: %[1]s}, ports: [{port: 80, targetPort: 8080}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {app: %[1]s}}, spec: {
  nodeSelector: {kubernetes.io/hostname: %[2]s}, serviceAccountName: %[1]s, terminationGracePeriodSeconds: 1,
  tolerations: [{operator: Exists}],
  containers: [{name: web, image: %[3]q, args: [serve, "8080"], env: [{name: ANSWER, value: %[1]s}],
    volumeMounts: [{name: secret, mountPath: /secret}, {name: data, mountPath: /data}]}],
  volumes: [{name: secret, secret: {secretName: %[1]s}}, {name: data, persistentVolumeClaim: {claimName: %[1]s}}]}}
---
`, name, node, testImage, secretValue(name))
}

// pinnedWeb is a Deployment of one pod on a node, with a Service. The pod needs nothing of the API, and is not evicted while the node is lost.
func pinnedWeb(name, node string) string {
	own := "      automountServiceAccountToken: false\n      nodeSelector: {kubernetes.io/hostname: " + node + "}\n      containers:\n"
	return strings.Replace(patient(web(name, 1, name)), "      containers:\n", own, 1) + fmt.Sprintf(`
---
{apiVersion: v1, kind: Service, metadata: {name: %[1]s}, spec: {selector: {app: %[1]s}, ports: [{port: 80, targetPort: 8080}]}}`, name)
}

func (g *guestLab) runPods(t *testing.T) {
	wants(t, g.in(t, invited, "own", "cat /secret/key"), secretValue("own"))
	wants(t, g.kubectl(t, "--server", g.stolen.API, "-n", invited, "logs", "neighbours"), "serving")
	g.kubectl(t, "-n", invited, "create", "rolebinding", "log-reader", "--clusterrole=view", "--user=log-reader")
	g.awaitLogs(t, "--as log-reader logs -o json --grep serving -n "+invited, `"node":"`+g.stolen.Name+`"`, `"node":"`+g.neighbour.Name+`"`)
	wants(t, g.kubectl(t, "--server", g.stolen.API, "-n", uninvited, "exec", "private", "--", "cat", "/secret/key"), secretValue("private"))
	for name, namespace := range map[string]string{"own": invited, "neighbours": invited, "private": uninvited} {
		for _, from := range []*lab.Peer{g.stolen, g.Peers[1]} {
			g.answers(t, "the Service "+name+" from "+from.Name, from.Host, g.serviceIP(t, namespace, name), name)
		}
	}
	wants(t, g.in(t, invited, "own", "e2e get http://private."+uninvited+"/"), "private")

	g.kubectl(t, "-n", invited, "patch", "secret", "own", "-p", `{"stringData": {"added": "later"}}`)
	polling.Until(t, often, soon, "the changed Secret reaches the pod", func(ctx context.Context) error {
		_, err := g.try(ctx, "", tools.kubectl, "-n", invited, "exec", "own", "--", "cat", "/secret/added")
		return err
	})

	g.apply(t, invited, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: neighbours-only},
		spec: {podSelector: {matchLabels: {app: own}}, ingress: [{from: [{podSelector: {matchLabels: {app: neighbours}}}]}]}}`)
	polling.Until(t, often, soon, "the guest enforces the policy", func(context.Context) error {
		if out := g.in(t, uninvited, "private", "timeout 1 e2e get http://own."+invited+"/ || echo silence"); !strings.Contains(out, "silence") {
			return errors.New(out)
		}
		return nil
	})
	wants(t, g.in(t, invited, "neighbours", "e2e get http://own/"), "own")
	g.kubectl(t, "-n", invited, "delete", "networkpolicy", "neighbours-only")

	wants(t, g.says(t, "status"), g.stolen.Name, g.neighbour.Name)
	if out, err := g.stolen.Command(t.Context(), "token", "create"); err == nil || !strings.Contains(err.Error(), "guest") {
		t.Errorf("a guest creates a token: %s, %v", out, err)
	}
}

// outliveAllFullPeers cuts a guest off twice. The first time its peer restarts meanwhile, the second time it loses power.
func (g *guestLab) outliveAllFullPeers(t *testing.T) {
	g.apply(t, invited, pinnedWeb("far", g.stolen.Name))
	before, vip := identities(g.readyPods(t, soon, invited, "app=far", 1)), g.serviceIP(t, invited, "far")
	serves := func(when string) {
		g.answers(t, "the guest's own Service "+when, g.stolen.Host, vip, "far")
		polling.Until(t, often, soon, "the guest's DNS "+when, func(ctx context.Context) error {
			address, err := resolve(ctx, g.stolen, "far."+invited+".svc.cluster.local.")
			if err == nil && address != vip {
				err = fmt.Errorf("the address is %s, want %s", address, vip)
			}
			return err
		})
	}
	serves("with a feeder")
	time.Sleep(stateSaved) // wall time: the guest must save its state within that time
	must(t, g.SetLoss(apart(g.stolen, g.Peers...)...))
	defer func() { must(t, g.SetLoss()) }()
	g.nodeIs(t, g.stolen.Name, corev1.ConditionUnknown)
	serves("without a feeder")
	must(t, errors.Join(g.stolen.KillProcess(), g.stolen.Start()))
	awaitStatus(t, g.stolen, "the guest reports that it is cut off", func(s *adminapi.Status) error {
		if len(s.Problems) == 0 {
			return errors.New("it reports no problem")
		}
		return nil
	})
	serves("after a restart without a feeder")
	must(t, g.SetLoss())
	g.nodeIs(t, g.stolen.Name, corev1.ConditionTrue)
	if after := identities(g.readyPods(t, soon, invited, "app=far", 1)); after != before {
		t.Errorf("containers before:\n%s\nafter:\n%s", before, after)
	}

	time.Sleep(stateSaved) // wall time: the guest must save its state within that time
	must(t, errors.Join(g.SetLoss(apart(g.stolen, g.Peers...)...), g.stolen.PowerOff(), g.stolen.Start()))
	serves("after a power cut without a feeder")
	must(t, g.SetLoss())
	g.nodeIs(t, g.stolen.Name, corev1.ConditionTrue)
	g.answers(t, "the pod that waited for its Secret", g.Peers[0].Host, g.serviceIP(t, invited, "own"), "own")
}

// stateSaved is how long a guest may take to write a change to its disk: it waits two seconds, and the disk is shared.
const stateSaved = 5 * time.Second

// takeNoNames joins under the names of peers that are down. A trusted host would inherit such a name, with the pods and their Secrets.
func (g *guestLab) takeNoNames(t *testing.T) {
	host, err := g.AddGuest()
	must(t, err)
	down := []*lab.Peer{g.Peers[2], g.neighbour}
	for _, peer := range down {
		must(t, peer.Kill()) // a host that lives would have the others wait for its peer
	}
	defer g.back(t, down...)
	g.nodeIs(t, g.neighbour.Name, corev1.ConditionUnknown)
	awaitStatus(t, g.Peers[0], "gossip has given the peer up", func(s *adminapi.Status) error {
		if !slices.ContainsFunc(s.Peers, func(p adminapi.PeerStatus) bool { return p.Name == down[0].Name && p.State == "failed" }) {
			return fmt.Errorf("%+v", s.Peers)
		}
		return nil
	})
	for _, peer := range down {
		host.Name = peer.Name
		fails(t, host, []string{peer.Name, "--name"}, g.Peers[0].Address, "--token", g.token)
		must(t, host.Wipe())
	}
	host.Name = "witness"
	fails(t, host, []string{"guest", "witness"}, g.Peers[0].Address, "--token", g.token, "--witness")
}

func (g *guestLab) areRevoked(t *testing.T) {
	keys, self := g.identity(t, g.Peers[0]).Cluster(), g.identity(t, g.stolen)
	requests := g.clientOf(t, g.Peers[1]).CertificatesV1().PodCertificateRequests("")
	events, err := requests.Watch(t.Context(), metav1.ListOptions{FieldSelector: "spec.nodeName=" + self.Name})
	must(t, err)
	defer events.Stop()
	must(t, g.stolen.KillProcess()) // a thief does not cooperate

	out := g.says(t, "revoke", g.stolen.Name, "--yes")
	wants(t, out, invited, "own")
	if strings.Contains(out, "neighbours") || strings.Contains(out, "private") {
		t.Errorf("it lists Secrets that the guest was not served:\n%s", out)
	}
	if now := g.identity(t, g.Peers[0]).Cluster(); now.Generation != keys.Generation {
		t.Errorf("keys were replaced: generation %d, before %d", now.Generation, keys.Generation)
	}
	for timeout, open := time.After(soon), true; open; {
		select {
		case _, open = <-events.ResultChan():
		case <-timeout:
			t.Fatal("the guest's watch goes on")
		}
	}
	for _, peer := range g.Peers {
		get := g.httpsAs(self.Certificate(), peer, "http/1.1")
		polling.Until(t, often, soon, peer.Name+" refuses the certificate", func(ctx context.Context) error {
			if status, body, err := get(ctx, "/api/v1/nodes/"+self.Name, nil); status != http.StatusUnauthorized {
				return fmt.Errorf("status %d, %v: %.200s", status, err, body)
			}
			return nil
		})
		for _, service := range guestServices {
			if g.admits(t, self.Certificate(), peer, service) {
				t.Errorf("%s admits the revoked guest to %s", peer.Name, service)
			}
		}
	}
	if _, err := g.client.CoreV1().Nodes().Get(t.Context(), g.stolen.Name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("its Node: %v", err)
	}
	must(t, g.stolen.Kill())
}

// changeTrust makes a guest a full peer and a guest again, under its pod.
func (g *guestLab) changeTrust(t *testing.T) {
	host := g.neighbour
	g.apply(t, invited, pinnedWeb("stays", host.Name))
	before := identities(g.readyPods(t, soon, invited, "app=stays", 1))
	becomes := func(isGuest bool) {
		polling.Until(t, often, 2*soon, fmt.Sprintf("the host is a guest: %t", isGuest), func(ctx context.Context) error {
			self, err := pki.Load(host.Dir, time.Now())
			if err != nil {
				return err
			}
			node, err := g.client.CoreV1().Nodes().Get(ctx, host.Name, metav1.GetOptions{})
			if err == nil && (self.Guest() != isGuest || guest.Is(node) != isGuest) {
				err = fmt.Errorf("by its identity: %t; by its Node: %t", self.Guest(), guest.Is(node))
			}
			return errors.Join(err, host.Await(ctx))
		})
		g.nodeIs(t, host.Name, corev1.ConditionTrue)
		g.answers(t, "the host's pod", g.Peers[0].Host, g.serviceIP(t, invited, "stays"), "stays")
	}
	known := clusterKeys(t, g.Peers[0])
	g.says(t, "set-trust", host.Name, "full", "--yes")
	becomes(false)
	polling.Until(t, often, soon, "the host's administrator reads all Secrets", func(ctx context.Context) error {
		_, err := host.Command(ctx, "get", "secret", "private", "-n", uninvited)
		return err
	})
	trusted := g.identity(t, host)
	foreignDataIsGone := g.leaveForeignData(t, host.Name, host.Dir)

	g.says(t, "set-trust", host.Name, "guest", "--yes")
	must(t, g.RenewKubeconfig(t.Context())) // the CA is a new one
	var err error
	g.client, err = g.Client()
	must(t, err)
	becomes(true)
	foreignDataIsGone()
	if found := known.inFiles(t, host.Dir); len(found) > 0 {
		t.Errorf("the host still has %q", found)
	}
	if exists(filepath.Join(host.Dir, "kubeconfig")) {
		t.Error("the host still has the administrator's kubeconfig")
	}
	if g.admits(t, trusted.Certificate(), g.Peers[0], "shoal/store") {
		t.Error("the certificate from when the host was trusted opens the store")
	}
	if after := identities(g.readyPods(t, soon, invited, "app=stays", 1)); after != before {
		t.Errorf("containers before:\n%s\nafter:\n%s", before, after)
	}
}
