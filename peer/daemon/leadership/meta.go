package leadership

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"shoal/consensus"
	"shoal/consensus/bugs"
	"shoal/internal/background"
	"shoal/internal/gctune"
	"shoal/mesh/membership"
	"shoal/peer/api"
	"shoal/peer/apps/release"
	"shoal/peer/backup/runner"
	"shoal/peer/backup/scheduler"
	"shoal/peer/daemon/defaults"
	"shoal/peer/daemon/external"
	"shoal/peer/daemon/migrations"
	"shoal/peer/leader/controllers"
	"shoal/peer/leader/datashard"
	"shoal/peer/leader/meta"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/node/events"
	"shoal/peer/pki"
	"shoal/peer/state/keyring"
	"shoal/peer/state/records"
	"shoal/peer/volume/controller"
	"shoal/peer/volume/migrate"
	"shoal/placement/repair"
	"shoal/placement/replvol"
)

// Meta is what this peer needs to lead the meta shard, and thereby the cluster.
type Meta struct {
	Self    *pki.Peer
	Host    *consensus.Host
	Members *membership.Membership
	Records *records.Records
	Guests  *records.Guests
	// Volumes are nil on a simulated machine.
	Volumes  *records.Volumes
	Clock    *clock.Clock
	Leases   *heartbeat.Table
	API      *api.Server
	Keys     *keyring.Keyring
	InUse    *keyring.InUse
	Backups  *scheduler.Scheduler
	Releases *release.Service
	Edge     *external.Edge
	Events   events.Source
	Log      *slog.Logger
	// BackupRunner is nil on a simulated machine.
	BackupRunner *runner.Runner
	// ResumeMigrations is [migrate.Migrator.Resume].
	ResumeMigrations func(ctx context.Context, namespace string) error
}

// outageAfter is the age of this peer's lease, at its election, above which the cluster has had an outage and not just lost its leader.
const outageAfter = 3 * time.Second

// Lead judges the nodes and runs the cluster's controllers, until ctx ends.
func (m *Meta) Lead(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var beside sync.WaitGroup
	defer beside.Wait()
	defer cancel()
	authority := m.Host.Authority(consensus.MetaShard)
	ctx, endTerm := beginTerm(ctx, m.Host, authority)
	defer endTerm()
	afterOutage := !m.Clock.HeardWithin(outageAfter)
	_ = authority.Confirm(ctx) // so that the first check of the nodes need not wait; keepConfirmed retries
	beside.Go(func() { keepConfirmed(ctx, authority) })
	beside.Go(func() { whileConfirmed(ctx, authority, m.runDuties) })
	recorders, end := m.Events.Recorders(ctx)
	defer end()
	return (&meta.Leader{
		Host: m.Host, Records: m.Records, Members: m.Members, Guests: m.Guests, Leases: m.Leases, API: m.API,
		Event: datashard.NewEvents(recorders).Record, Repair: repairOptions(), Log: m.Log, Authority: authority, AfterOutage: afterOutage,
	}).Run(ctx)
}

// runDuties runs what must run on only one peer of the cluster, until ctx ends.
func (m *Meta) runDuties(ctx context.Context) {
	// A lone founder cannot lose its leadership to slow garbage collection, and uses less memory without the burst setting.
	if len(m.Members.Alive()) > 1 {
		gctune.ExpectBurst()
	}
	objects := defaults.Objects{API: m.API, Records: m.Records, Services: m.Self.Cluster().ServiceCIDR}
	var beside sync.WaitGroup
	beside.Go(func() { migrations.Datastore{Store: m.Host, API: m.readyClient, Now: m.Clock.Now, Log: m.Log}.Run(ctx) })
	beside.Go(func() { m.runControllers(ctx) })
	beside.Go(func() { m.Backups.Run(ctx) })
	beside.Go(func() {
		if m.BackupRunner != nil && m.API.WaitReady(ctx) == nil {
			m.BackupRunner.Run(ctx)
		}
	})
	beside.Go(func() { m.Edge.LeadGateways(ctx, objects) })
	beside.Go(func() { m.Edge.LeadPublicDNS(ctx) })
	beside.Go(func() {
		if m.API.WaitReady(ctx) == nil {
			_ = m.Keys.Lead(ctx) // returns only when ctx ends
		}
	})
	beside.Go(func() { m.sweepGuests(ctx) })
	beside.Go(func() { m.make(ctx, "the default storage class", objects.StorageClass) })
	if m.Volumes != nil {
		beside.Go(func() { m.make(ctx, "the storage class replicated", objects.Replicated) })
	}
	beside.Go(func() { m.make(ctx, "the Service kube-dns", objects.KubeDNS) })
	beside.Go(func() {
		m.Records.FollowEmptied(ctx, func() { m.make(ctx, "the default objects of an emptied shard", objects.Refill) })
	})
	beside.Go(func() { m.make(ctx, "the kind ClusterNetworkPolicy", objects.ClusterPolicies) })
	recorders, end := m.Events.Recorders(ctx)
	defer end()
	beside.Go(func() { m.Edge.GiveAddresses(ctx, datashard.NewEvents(recorders).Record) })
	beside.Go(func() { m.Edge.WarnOfCorefiles(ctx, recorders("dns")) })
	beside.Go(func() {
		if m.API.WaitReady(ctx) != nil {
			return
		}
		beside.Go(func() { m.Releases.ExpirePreviews(ctx) })
		if err := m.Releases.Run(ctx, recorders("releases")); err != nil {
			m.Log.Error("the release controller did not start", "error", err)
		}
	})
	beside.Wait()
}

// make creates one of the cluster's default objects, once the API is ready.
func (m *Meta) make(ctx context.Context, what string, create func(context.Context) error) {
	if m.API.WaitReady(ctx) != nil {
		return
	}
	if err := records.Retry(ctx, m.Log, "make "+what, create); err != nil && ctx.Err() == nil {
		m.Log.Warn(what+" could not be created", "error", err)
	}
}

// readyClient waits until the API is ready, and returns a client with all permissions.
func (m *Meta) readyClient(ctx context.Context) (kubernetes.Interface, error) {
	if err := m.API.WaitReady(ctx); err != nil {
		return nil, err
	}
	return kubernetes.NewForConfig(m.API.Loopback())
}

func (m *Meta) sweepGuests(ctx context.Context) {
	client, err := m.readyClient(ctx)
	if err != nil {
		if ctx.Err() == nil {
			m.Log.Error("old records of guests are not removed", "error", err)
		}
		return
	}
	m.Records.SweepGuests(ctx, func(ctx context.Context, namespace, name string) (bool, error) {
		_, err := client.CoreV1().Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return false, nil
		}
		return true, err
	}, m.Log)
}

// runControllers runs upstream's controllers, which decide nothing about where pods run.
func (m *Meta) runControllers(ctx context.Context) {
	for {
		err := m.API.WaitReady(ctx)
		if err == nil {
			err = m.InUse.While(ctx, func(ctx context.Context) error { return controllers.Run(ctx, m.controllersConfig()) })
		}
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, keyring.ErrChanged) {
			continue
		}
		m.Log.Error("the controllers exited; restarting them", "error", err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}
	}
}

func (m *Meta) controllersConfig() controllers.Config {
	cluster := m.Self.Cluster()
	config := controllers.Config{
		API: m.API, RootCA: cluster.CAPEM(), ServiceAccountKey: cluster.ServiceAccountKey,
		SigningCA: cluster.CA, SigningKey: cluster.CAKey(), Reload: m.Records, Logger: m.Log,
	}
	if m.Volumes != nil {
		config.Extra = m.keepClaims
	}
	return config
}

// keepClaims creates the controller of replicated volumes, and the supervisor of migrations.
func (m *Meta) keepClaims(shared informers.SharedInformerFactory, definitions cache.SharedIndexInformer) (func(context.Context), error) {
	config := m.API.FailFast(m.API.Loopback()) // one loop serves all namespaces
	custom, err := dynamic.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	keeper, err := controller.New(controller.Config{
		Client: client, Dynamic: custom, Informers: shared, Definitions: definitions, Records: m.Records, Volumes: m.Volumes,
		Apart: m.apart, Now: m.Clock.Now, Log: m.Log,
	})
	supervisor := migrate.NewSupervisor(client, shared, m.ResumeMigrations, m.Log)
	return func(ctx context.Context) {
		ctx, beside := background.New(ctx)
		defer beside.Stop()
		beside.Go(func() { supervisor.Run(ctx) })
		beside.Go(func() {
			for event := range m.Members.Subscribe(ctx) {
				if event.Kind == membership.EventUpdated {
					keeper.DistanceChanged()
				}
			}
		})
		recorders, end := m.Events.Recorders(ctx)
		defer end()
		keeper.Run(ctx, recorders(replvol.Driver))
	}, err
}

func (m *Meta) apart(a, b string) time.Duration {
	one, _ := m.Members.Member(a) // an unknown peer has no distance
	other, _ := m.Members.Member(b)
	return membership.Apart(one, other)
}

// repairOptions returns the options for judging nodes and evicting pods, with any deliberate bug applied.
func repairOptions() repair.Options {
	options := repair.Defaults()
	if bugs.On(bugs.NoBrake) {
		options.BrakeNodes = math.MaxInt
	}
	options.EvictAllEarly = bugs.On(bugs.EvictJobsEarly)
	options.EvictWithoutSuccessor = bugs.On(bugs.EvictWithoutSuccessor)
	return options
}
