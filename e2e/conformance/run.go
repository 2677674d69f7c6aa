package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/internal/rules/guest"
	"shoal/sim/lab"
)

// run opens a lab, lets ginkgo run the specs against it, and prints which did not pass.
func run(ctx context.Context, o *options, out io.Writer) (err error) {
	for _, path := range []*string{&o.Binary, &o.Tools, &o.Out} {
		if *path, err = filepath.Abs(*path); err != nil {
			return err
		}
	}
	if err := errors.Join(os.RemoveAll(o.Out), os.MkdirAll(o.Out, 0o755)); err != nil {
		return err
	}
	l, err := lab.Open(ctx, o.cluster(out))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, o.keepLogs(l), l.Close()) }()
	if text, err := l.Peers[0].Command(ctx, "set", "address-pool", addressPool); err != nil {
		return fmt.Errorf("%w: %s", err, text)
	}
	// The conformance specs run with the default. Other specs wait until the PersistentVolume of a deleted claim is gone, and a kept one stays.
	if o.labelFilter() != "Conformance" {
		if text, err := l.Peers[0].Command(ctx, "set", "keep-deleted", "off"); err != nil {
			return fmt.Errorf("%w: %s", err, text)
		}
	}
	if err := useGuests(ctx, l); err != nil {
		return err
	}
	if !o.Gateway {
		closeImages, err := o.serve(ctx, l)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, closeImages()) }()
		if err := errors.Join(dropDefaults(ctx, l.Peers[0]), o.installSnapshots(ctx, l)); err != nil {
			return err
		}
	}
	if err := moveAway(l); err != nil {
		return err
	}
	door, err := openDoor(l)
	if err != nil {
		return err
	}
	defer door.Close()
	if o.KillEvery > 0 {
		killing, stop := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- door.killInTurn(killing, o.KillEvery, out) }()
		defer func() { stop(); err = errors.Join(err, <-ended) }() // before the lab is closed
	}
	fmt.Fprintf(out, "\nThe specs run; their log is %s\n", filepath.Join(o.Out, "log"))
	if o.Gateway {
		return o.gateway(ctx, l, door, out)
	}
	failed := o.ginkgo(ctx, l, door)
	return report(filepath.Join(o.Out, "report.json"), failed, out)
}

// addressPool is the LoadBalancer IP pool, because specs expect Services and Gateways to have their own addresses. It is part of the
// lab's network.
const addressPool = "192.168.77.200-192.168.77.250,fd77::c8-fd77::fa"

// cluster configures dual-stack and three zones, without which some specs are skipped.
func (o *options) cluster(out io.Writer) lab.Config {
	config := lab.Config{
		Peers: o.Peers, Guests: o.Guests, Binary: o.Binary, Progress: lab.Progress(out), Second: netip.MustParsePrefix("fd77::/64"),
		Equip: ownView, FounderArgs: []string{"--cluster-cidr", "10.32.0.0/12,fd32::/64", "--service-cidr", "10.96.0.0/16,fd96::/112"},
	}
	for n := range o.Peers + o.Guests {
		config.Zones = append(config.Zones, fmt.Sprintf("zone-%d", n%3+1))
	}
	return config
}

// useGuests sends all pods to the guests, if the lab has any. The specs skip nodes with the taint of a control plane.
func useGuests(ctx context.Context, l *lab.Lab) error {
	if len(l.Guests) == 0 {
		return nil
	}
	_, set := l.Peers[0].Command(ctx, "set", "guest-namespaces", guest.AllNamespaces)
	_, taint := l.Peers[0].Command(ctx, "taint", "nodes", "--selector", "!"+guest.Label, "node-role.kubernetes.io/control-plane:NoSchedule")
	return errors.Join(set, taint)
}

// serve builds the images of the specs and serves them to the peers.
func (o *options) serve(ctx context.Context, l *lab.Lab) (end func() error, err error) {
	images, err := o.catalog()
	if err != nil {
		return nil, err
	}
	return serveImages(ctx, l, images)
}

// clientAddress is outside the nodes' network, because specs would mistake a client in that network for a node.
const clientAddress = "198.18.0.9"

// moveAway makes the lab's client connect from clientAddress.
func moveAway(l *lab.Lab) error {
	at := func(host *lab.Host, args ...string) error {
		return host.Do(func() error {
			if text, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
				return fmt.Errorf("ip %v: %w: %s", args, err, text)
			}
			return nil
		})
	}
	failed := []error{
		at(l.Outside, "address", "add", clientAddress, "dev", "lo"), at(l.Outside, "route", "replace", "192.168.77.0/24", "dev", "eth0", "src", clientAddress),
	}
	for _, peer := range l.Hosts() {
		failed = append(failed, at(peer.Host, "route", "add", clientAddress, "dev", "eth0"))
	}
	return errors.Join(failed...)
}

// dropDefaults leaves the cluster without a default IngressClass, as the IngressClass specs expect.
func dropDefaults(ctx context.Context, peer *lab.Peer) error {
	for _, command := range [][]string{
		{"wait", "--for=create", "--timeout=1m", "ingressclass/shoal"}, {"annotate", "ingressclass/shoal", networkingv1.AnnotationIsDefaultIngressClass + "-"},
	} {
		if _, err := peer.Command(ctx, command...); err != nil {
			return err
		}
	}
	return nil
}

// ginkgo runs the suite on the lab's client, a machine that is no peer.
func (o *options) ginkgo(ctx context.Context, l *lab.Lab, door *door) error {
	kubeconfig, err := door.kubeconfig(l)
	if err != nil {
		return err
	}
	registries, err := writeRegistries(l.Dir)
	if err != nil {
		return err
	}
	driver, err := describeDriver(ctx, l)
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(o.Out, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	args := []string{
		"--procs", strconv.Itoa(o.Processes), "--label-filter", o.labelFilter(), "--timeout", o.For.String(), "--no-color",
		"--output-dir", o.Out, "--json-report", "report.json",
	}
	for _, focus := range o.Focus {
		args = append(args, "--focus", focus)
	}
	for _, skip := range o.Skip {
		args = append(args, "--skip", skip)
	}
	args = append(args, filepath.Join(o.Tools, "e2e.test"), "--", "--provider", "skeleton", "--kubeconfig", kubeconfig,
		"--num-nodes", strconv.Itoa(cmp.Or(o.Guests, o.Peers)), "--kubectl-path", filepath.Join(o.Tools, "kubectl"), "--e2e-output-dir", l.Dir,
		"--storage.testdriver", driver)
	command := exec.CommandContext(ctx, filepath.Join(o.Tools, "ginkgo"), args...)
	// On an interrupt, ginkgo stops the specs, which then clean up.
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGINT) }
	command.WaitDelay = time.Minute
	command.Env = append(os.Environ(), "KUBE_TEST_REPO_LIST="+registries, "HOME="+l.Dir)
	command.Stdout, command.Stderr = log, log
	if err := l.Outside.Do(command.Start); err != nil {
		return err
	}
	return command.Wait()
}

// keepLogs saves the peers' logs.
func (o *options) keepLogs(l *lab.Lab) error {
	var failed []error
	for _, peer := range l.Hosts() {
		text, err := os.ReadFile(peer.Log)
		failed = append(failed, err, os.WriteFile(filepath.Join(o.Out, peer.Name+".log"), text, 0o600))
	}
	return errors.Join(failed...)
}

// door is the API address that the specs use. It forwards to one peer, and switches when a peer is killed.
type door struct {
	net.Listener
	peers []*lab.Peer
	to    chan *lab.Peer // holds the peer that gets new connections
}

func openDoor(l *lab.Lab) (*door, error) {
	d := &door{peers: l.Peers, to: make(chan *lab.Peer, 1)}
	d.to <- l.Peers[0]
	if err := l.Outside.Do(func() (err error) {
		d.Listener, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	}); err != nil {
		return nil, err
	}
	go lab.Forward(d.Listener, func(ctx context.Context) (net.Conn, error) {
		to := <-d.to
		d.to <- to
		return l.Outside.Dial(ctx, "tcp", net.JoinHostPort(to.Address, lab.APIPort))
	})
	return d, nil
}

// kubeconfig is the lab's, with the door as the only address.
func (d *door) kubeconfig(l *lab.Lab) (string, error) {
	config, err := clientcmd.LoadFromFile(l.Kubeconfig)
	if err != nil {
		return "", err
	}
	config.Clusters[config.Contexts[config.CurrentContext].Cluster].Server = "https://" + d.Addr().String()
	path := filepath.Join(l.Dir, "door")
	return path, clientcmd.WriteToFile(*config, path)
}

// killInTurn kills one peer after another and starts it again. New connections go to the one that was started last: it will be killed last, so
// only specs that take longer than that lose a connection.
func (d *door) killInTurn(ctx context.Context, every time.Duration, out io.Writer) error {
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for n := 1; ; n++ {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		victim := d.peers[n%len(d.peers)]
		fmt.Fprintf(out, "%s kill %s\n", time.Now().Format(time.TimeOnly), victim.Name)
		if err := victim.KillProcess(); err != nil {
			return err
		}
		if err := victim.Boot(context.WithoutCancel(ctx)); err != nil {
			return fmt.Errorf("%s does not come back: %w", victim.Name, err)
		}
		<-d.to
		d.to <- victim
	}
}

func (o *options) labelFilter() string {
	if o.Label == "Conformance" && slices.ContainsFunc(o.Focus, func(f string) bool { return strings.HasPrefix(f, "External") }) {
		return "!Disruptive" // none of these counts for conformance, and those that stop a kubelet do it by SSH
	}
	return o.Label
}
