package bench

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"

	"shoal/sim/bench/load"
	"shoal/sim/bench/upstream"
	"shoal/sim/lab"
)

// contender is one side of the comparison with Kubernetes, with its results.
type contender struct {
	name      string
	api       kubernetes.Interface
	processes func() []int

	empty, full   footprint // without pods, and with comparedSize
	starts        []time.Duration
	creates, gets []load.Result
	lists         []load.Result // of one request each
}

// comparison runs each measurement on Kubernetes and on a peer.
type comparison struct {
	*session
	ours, theirs *contender
}

// measureKubernetes compares one peer with one node of upstream Kubernetes. Both run throughout, and get their load in turns from the same client.
func measureKubernetes(ctx context.Context, s *session) (rows []Row, err error) {
	l, err := s.openWithImage(ctx, 1)
	if err != nil {
		return nil, err
	}
	c := comparison{session: s, ours: &contender{name: "Shoal", processes: func() []int { return systemProcesses(l.Peers[0]) }}}
	if c.ours.api, err = client(l, 0); err != nil {
		return nil, err
	}
	if err := s.step("start Kubernetes", func() (err error) {
		c.theirs, err = startKubernetes(ctx, l, s.loaded)
		return err
	}); err != nil {
		return nil, err
	}
	// The ConfigMaps come last, because they stay in memory.
	for _, measure := range []func(context.Context) ([]Row, error){c.idlePods, c.podStarts, c.requests} {
		measured, err := measure(ctx)
		if err != nil {
			return rows, err
		}
		rows = append(rows, measured...)
	}
	return rows, nil
}

func startKubernetes(ctx context.Context, l *lab.Lab, image string) (*contender, error) {
	host, err := l.AddPeer()
	if err != nil {
		return nil, err
	}
	node, err := upstream.Start(ctx, host, image)
	if err != nil {
		return nil, err
	}
	node.Config.ContentType = runtime.ContentTypeProtobuf
	api, err := kubernetes.NewForConfig(node.Config)
	return &contender{name: "Kubernetes", api: api, processes: node.Processes}, err
}

func (c comparison) inTurns(what string, work func(*contender) error) error {
	for _, side := range []*contender{c.theirs, c.ours} {
		if err := c.step(side.name+": "+what, func() error { return work(side) }); err != nil {
			return fmt.Errorf("%s: %s: %w", side.name, what, err)
		}
	}
	return nil
}

func (c comparison) row(what, unit string, aim Aim, sample func(*contender) Sample) Row {
	return Row{What: what, Unit: unit, Aim: aim, Measured: sample(c.ours), Against: c.theirs.name, Reference: sample(c.theirs)}
}

func single(value float64) Sample { return sampleOf([]float64{value}) }

// observe measures both sides during the same idle time.
func (c comparison) observe(ctx context.Context, pods int, into func(*contender) *footprint) error {
	rest := time.Duration(c.times(70, 25)) * time.Second
	span := time.Duration(c.times(60, 20)) * time.Second
	return c.step(fmt.Sprintf("%d pods: rest for %s, measure for %s", pods, rest, span), func() error {
		group, ctx := errgroup.WithContext(ctx)
		for _, side := range []*contender{c.theirs, c.ours} {
			group.Go(func() error { return into(side).observe(ctx, rest, span, side.processes) })
		}
		return group.Wait()
	})
}

func (c comparison) idlePods(ctx context.Context) ([]Row, error) {
	if err := c.observe(ctx, 0, func(side *contender) *footprint { return &side.empty }); err != nil {
		return nil, err
	}
	err := c.inTurns(fmt.Sprintf("start %d pods", comparedSize), func(side *contender) error {
		if err := makeDeployment(ctx, side.api); err != nil {
			return err
		}
		_, err := scaleUp(ctx, side.api, comparedSize, finePoll)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := c.observe(ctx, comparedSize, func(side *contender) *footprint { return &side.full }); err != nil {
		return nil, err
	}
	var rows []Row
	add := func(what, unit string, value func(footprint) float64) {
		empty := c.row(what+" without pods", unit, Aim{}, func(side *contender) Sample { return single(value(side.empty)) })
		full := c.row(fmt.Sprintf("%s with %d idle pods", what, comparedSize), unit, Aim{Most: 1.5 * empty.Measured.P50},
			func(side *contender) Sample { return single(value(side.full)) })
		rows = append(rows, empty, full)
	}
	add("CPU", "% of a core", func(f footprint) float64 { return f.cpu })
	add("memory", "MiB", func(f footprint) float64 { return f.memory.whole() })
	rows = append(rows, c.row("  anonymous memory for each pod", "MiB", Aim{}, func(side *contender) Sample {
		return single((side.full.memory.anonymous - side.empty.memory.anonymous) / comparedSize)
	}))
	return rows, c.inTurns("stop the pods", func(side *contender) error {
		_, err := scaleDown(ctx, side.api, finePoll)
		return err
	})
}

func (c comparison) podStarts(ctx context.Context) ([]Row, error) {
	count := c.times(20, 5)
	err := c.inTurns(fmt.Sprintf("%d pods, one after another", count), func(side *contender) error {
		watcher, err := watchPods(ctx, side.api.CoreV1().Pods(metav1.NamespaceDefault))
		if err != nil {
			return err
		}
		defer watcher.stop()
		for n := range count {
			took, err := watcher.cycle(ctx, webPod(fmt.Sprintf("bench-%d", n), nil))
			if err != nil {
				return err
			}
			side.starts = append(side.starts, took)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return []Row{c.row("pod created → Ready", "ms", Aim{Ratio: 1.0 / 8}, func(side *contender) Sample { return milliseconds(side.starts) })}, nil
}

// roundObjects is how many ConfigMaps each round creates, and then lists and gets.
const roundObjects = 5000

func (c comparison) requests(ctx context.Context) ([]Row, error) {
	span := time.Duration(c.times(5, 3)) * time.Second
	// A round has one list, and some lists take twice as long as the others. The median of three rounds would be either value.
	for round := range c.times(9, 1) {
		err := c.inTurns(fmt.Sprintf("create %d ConfigMaps, list them, get them for %s", roundObjects, span), func(side *contender) error {
			return side.requestRound(ctx, fmt.Sprintf("bench-%d", round), span)
		})
		if err != nil {
			return nil, err
		}
	}
	var rows []Row
	add := func(what, unit string, aim Aim, results func(*contender) []load.Result, value func(load.Result) float64) {
		rows = append(rows, c.row(what, unit, aim, func(side *contender) Sample {
			var values []float64
			for _, result := range results(side) {
				values = append(values, value(result))
			}
			return sampleOf(values)
		}))
	}
	lists := func(side *contender) []load.Result { return side.lists }
	gets := func(side *contender) []load.Result { return side.gets }
	creates := func(side *contender) []load.Result { return side.creates }
	rate := func(r load.Result) float64 { return r.PerSecond }
	cpu := func(r load.Result) float64 { return r.CPU }
	const cpuTime = "  CPU time of one, client and server"
	add("first list of new ConfigMaps, per object", "µs", Aim{Ratio: 1}, lists,
		func(r load.Result) float64 { return 1000 * r.P50 / roundObjects })
	add(cpuTime, "µs", Aim{}, lists, func(r load.Result) float64 { return 1000 * r.CPU / roundObjects })
	add(fmt.Sprintf("gets, %d in flight", inFlight), "1/s", Aim{LeastRatio: 2.5}, gets, rate)
	add(cpuTime, "ms", Aim{}, gets, cpu)
	add(fmt.Sprintf("creates, %d in flight", inFlight), "1/s", Aim{LeastRatio: 2}, creates, rate)
	add(cpuTime, "ms", Aim{}, creates, cpu)
	return rows, nil
}

// requestRound fills a new namespace with ConfigMaps, lists them once, and gets one after another for a span.
func (side *contender) requestRound(ctx context.Context, namespace string, span time.Duration) error {
	if err := makeNamespace(ctx, side.api, namespace); err != nil {
		return err
	}
	configMaps := side.api.CoreV1().ConfigMaps(namespace)
	pids := side.processes()
	meter := func(into *[]load.Result, run func() (load.Result, error)) error {
		result, err := load.Metered(pids, run)
		*into = append(*into, result)
		return err
	}
	var requests atomic.Int64
	nextName := func() string { return "c" + strconv.FormatInt(requests.Add(1)%roundObjects, 10) }
	data := map[string]string{"value": strings.Repeat("v", payloadBytes)}
	create := func(ctx context.Context, _ int) error {
		_, err := configMaps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: nextName()}, Data: data}, metav1.CreateOptions{})
		return err
	}
	list := func(ctx context.Context, _ int) error {
		all, err := configMaps.List(ctx, metav1.ListOptions{})
		if err == nil && len(all.Items) < roundObjects {
			return fmt.Errorf("a list has %d of %d ConfigMaps", len(all.Items), roundObjects)
		}
		return err
	}
	get := func(ctx context.Context, _ int) error {
		_, err := configMaps.Get(ctx, nextName(), metav1.GetOptions{})
		return err
	}
	if err := meter(&side.creates, func() (load.Result, error) { return load.Repeat(ctx, inFlight, roundObjects, create) }); err != nil {
		return err
	}
	if err := meter(&side.lists, func() (load.Result, error) { return load.Repeat(ctx, 1, 1, list) }); err != nil {
		return err
	}
	return meter(&side.gets, func() (load.Result, error) { return load.Run(ctx, inFlight, span, get) })
}
