package fleet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
)

const (
	// moveSeconds is for how many seconds of a run a visitor may do worse with the remedies: the time of two moves.
	moveSeconds = 25
	// faultSeconds outlasts the slowest verdict and the moves that follow it. healedSeconds outlasts a critical symptom.
	faultSeconds  = 90
	healedSeconds = 15
)

// affliction is a lasting fault of one host, or of its link to the next host.
type affliction struct {
	fault Fault
	host  int
	// after is the second in which the fault begins.
	after int
}

// ordeal is a cluster with its apps and faults.
type ordeal struct {
	name   string
	hosts  int
	faults []affliction
	apps   []app
	// still means that no container may stop.
	still bool
}

func (o ordeal) String() string {
	var faults []string
	for _, a := range o.faults {
		faults = append(faults, fmt.Sprintf("%s on host %d", a.fault.Name, a.host))
	}
	return fmt.Sprintf("%d hosts, %s", o.hosts, strings.Join(faults, " and "))
}

// lookalikes only look like faults.
var lookalikes = []Fault{BusyDisk, LimitedICMP, SaturatedLink}

var ordeals = []ordeal{
	{
		name: "apps that cannot leave a dead tunnel", hosts: 3, faults: []affliction{{fault: BlockedTunnel, host: 2}},
		apps: []app{
			{web: []int{2}, php: []int{2}, db: 2, local: true, want: 1. / 3},
			{web: []int{0, 2}, php: []int{2}, db: 2, local: true, want: 1. / 6},
			{web: []int{2}, php: []int{2}, db: 2, pinned: true, want: 1. / 3},
			{web: []int{2}, php: []int{2}, db: 2, want: 2. / 3},
		},
	},
	{
		name: "packet loss after a slow disk", hosts: 3, faults: []affliction{{fault: SlowDisk, host: 0}, {fault: PacketLoss, host: 2, after: 35}},
		apps: []app{{web: []int{1, 2}, php: []int{1}, db: 2, want: 1}},
	},
	{
		name: "moved pods do not start", hosts: 3, faults: []affliction{{fault: PacketLoss, host: 0}, {fault: FailingStarts, host: 2}},
		apps: []app{{web: []int{0, 1}, php: []int{0}, db: 1, want: 1}},
	},
	{
		name: "pods move to a dead tunnel", hosts: 3, faults: []affliction{{fault: FailingDisk, host: 1}, {fault: BlockedTunnel, host: 2}},
		apps: []app{{web: []int{1, 1}, php: []int{1}, db: 0, want: 1}},
	},
	{
		name: "the only voter", hosts: 2, faults: []affliction{{fault: NoDescriptors, host: 0}}, still: true,
		apps: []app{{web: []int{0}, php: []int{0}, db: 0, want: 1}},
	},
	{
		name: "lookalikes", hosts: 3, still: true,
		faults: []affliction{{fault: BusyDisk, host: 0}, {fault: LimitedICMP, host: 1}, {fault: SaturatedLink, host: 2}},
		apps:   []app{{web: []int{0, 1, 2}, php: []int{1}, db: 0, want: 1}, {web: []int{2}, php: []int{2}, db: 1, want: 1}},
	},
}

// drawOrdeal draws one to five hosts, two faults that begin together, and three apps that are mostly on the hosts with the faults.
func drawOrdeal(seed uint64) ordeal {
	random := rand.New(rand.NewPCG(seed, 0))
	o := ordeal{name: fmt.Sprint("seed ", seed), hosts: []int{1, 2, 3, 3, 3, 4, 4, 5}[random.IntN(8)], still: true}
	kinds := append(slices.Clone(lookalikes), DeadLink, OneWayLink)
	for _, ill := range illnesses {
		kinds = append(kinds, ill.fault)
	}
	for _, i := range random.Perm(len(kinds))[:2] {
		o.faults = append(o.faults, affliction{fault: kinds[i], host: random.IntN(o.hosts)})
		o.still = o.still && i < len(lookalikes)
	}
	for i := range 3 {
		host := func() int {
			if random.IntN(3) > 0 {
				return o.faults[i%2].host
			}
			return random.IntN(o.hosts)
		}
		replicas := func() []int { return []int{host(), host()}[:1+random.IntN(2)] }
		o.apps = append(o.apps, app{web: replicas(), php: replicas(), db: host(), local: random.IntN(2) == 0, pinned: random.IntN(4) == 0})
	}
	return o
}

// TestRemediesNeverHurt runs each ordeal twice, with the setting avoid-unhealthy-nodes on and off. Apart from the seconds of a move, the visitor
// of each app must not do worse with the remedies.
//
// SHOAL_FLEET_SEEDS=1-100 draws other ordeals than the first few.
func TestRemediesNeverHurt(t *testing.T) {
	for _, o := range ordeals[1:] {
		t.Run(o.name, func(t *testing.T) { compareRemedies(t, o, 1) })
	}
	for _, seed := range seeds(t, 1, 2) {
		o := drawOrdeal(seed)
		t.Run(o.name, func(t *testing.T) { compareRemedies(t, o, seed) })
	}
}

// TestRemediesForADeadTunnel is the fast tier's case of TestRemediesNeverHurt.
func TestRemediesForADeadTunnel(t *testing.T) { compareRemedies(t, ordeals[0], 1) }

func compareRemedies(t *testing.T, o ordeal, seed uint64) {
	t.Log(o)
	on := visitsDuring(t, o, seed, "on")
	off := visitsDuring(t, o, seed, "off")
	const rounding = 0.001
	for i, a := range o.apps {
		worse := 0
		for second := range on[i] {
			if on[i][second] < off[i][second]-rounding {
				worse++
			}
		}
		best := slices.Max(on[i][faultSeconds-10 : faultSeconds])
		t.Logf("%+v: %.2f with the remedies and %.2f without; worse for %d s", a, best, off[i][faultSeconds-1], worse)
		if worse > moveSeconds || best < a.want-rounding {
			t.Errorf("app %d: the share of good visits is\n on:%s\noff:%s", i, timeline(on[i]), timeline(off[i]))
		}
	}
}

func timeline(shares []float64) (text string) {
	for second, share := range shares {
		if second == 0 || share != shares[second-1] {
			text += fmt.Sprintf(" %.2f from %d s,", share, second)
		}
	}
	return strings.TrimSuffix(text, ",")
}

// visitsDuring returns the share of good visits, by app and second.
func visitsDuring(t *testing.T, o ordeal, seed uint64, remedies string) (shares [][]float64) {
	shares = make([][]float64, len(o.apps))
	onSite(t, seed, o.hosts, func(s *site) {
		s.must(s.Set(s.Context(), s.Machines()[0], "avoid-unhealthy-nodes", remedies))
		s.open(o.apps)
		var before []instance
		for _, m := range s.Machines() {
			before = append(before, m.instances()...)
		}
		begun := time.Now()
		for second := range faultSeconds + healedSeconds {
			for _, a := range o.faults {
				if second == a.after || second == faultSeconds {
					s.afflict(a, second == a.after)
				}
			}
			for i, share := range s.visit() {
				shares[i] = append(shares[i], share)
			}
			time.Sleep(time.Until(begun.Add(time.Duration(second+1) * time.Second))) // wall time: none, the caller is in a bubble
		}
		if o.still {
			s.stillRun(before)
		}
	})
	if t.Failed() {
		t.FailNow()
	}
	return shares
}

// TestSymptomFollowsItsPod has a pod cause packet loss on whichever host runs it. The pod moves once, and then status names it.
func TestSymptomFollowsItsPod(t *testing.T) {
	onSite(t, 1, 3, func(s *site) {
		s.open([]app{{web: []int{0}, php: []int{0}, db: 0}})
		s.start(stockNamespace, "hog", []int{2}, func(*corev1.PodSpec, string) {})
		hogs := map[string]bool{}
		for range 150 {
			time.Sleep(time.Second) // wall time: none, the caller is in a bubble
			for _, m := range s.Machines() {
				running := m.runningIn(stockNamespace)
				s.Network.SetLoss(m.Address, when(len(running) > 0, 0.15))
				for _, pod := range running {
					hogs[pod] = true
				}
			}
		}
		if len(hogs) != 2 {
			s.Errorf("the pod has run as %v", hogs)
		}
		polling.Until(s.T, time.Second, time.Minute, "status names the pod", func(ctx context.Context) error {
			status, err := s.admin(s.a).Diagnose(ctx)
			if err == nil && !strings.Contains(fmt.Sprint(status.Conditions), "It came with default/hog-") {
				err = fmt.Errorf("status says %+v", status.Conditions)
			}
			return err
		})
	})
}
