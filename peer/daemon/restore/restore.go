// Package restore restores a cluster from a backup into an empty data directory.
package restore

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/cidrs"
	"shoal/internal/rules/moves"
	"shoal/internal/warning"
	"shoal/peer/daemon/config"
	"shoal/peer/host/datadir"
	"shoal/peer/host/hostnet"
	"shoal/peer/pki"
	"shoal/peer/state/backupfile"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/storekey"
)

// Options configure a restore.
type Options struct {
	// DataDir is the data directory of the new cluster's first peer. It must hold no cluster.
	DataDir string
	// Name is that peer's name. Empty means the hostname.
	Name string
	// Key decrypts an encrypted backup.
	Key backupfile.Key
	// Backup is the name of the file, by which the volumes and images are found later.
	Backup string
	// Progress receives one line per step. It may be nil.
	Progress func(string)
}

// Cluster re-creates a cluster from a backup, in the data directory of its first peer, which must not be running. The cluster keeps its identity:
// its CA, encryption key and service account key come from the backup, so Secrets are readable, and kubeconfigs and tokens stay valid.
//
// The old peers are not restored. The directory gets a new peer, and those of the backup are refused permanently, as after `peer leave`.
// Their Nodes and pods are dropped; only the Node with the new peer's name keeps its object and its pods. Scheduled backups are suspended.
//
// The file is read twice, first to verify that it is complete. If anything is wrong with it, the directory is left as it was. After the
// restore, `peer join` starts the cluster.
func Cluster(ctx context.Context, file io.ReadSeeker, o Options) error {
	cfg, err := config.Config{DataDir: o.DataDir, Name: o.Name}.WithDefaults()
	if err != nil {
		return err
	}
	if err := cfg.ValidateFlags(); err != nil {
		return err
	}
	progress := o.progress()
	progress("checking the backup")
	plan, err := readPlan(file, o.Key, cfg.Name, time.Now())
	if err != nil {
		return err
	}
	plan.backup = o.Backup
	plan.warnOfCollisions(progress)
	dir := cfg.Dir()
	if err := dir.Make(); err != nil {
		return err
	}
	// As for a running peer, the socket ensures one process per data directory.
	lock, err := adminapi.Listen(dir.Socket())
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := prepare(dir); err != nil {
		return err
	}
	if err := plan.fill(ctx, dir, file, o.Key, progress, nil); err != nil {
		return fmt.Errorf("%w; the data directory is left without a cluster: run the restore again", errors.Join(err, abandon(dir)))
	}
	if err := dir.Clear(datadir.Restoring); err != nil {
		return err
	}
	progress(fmt.Sprintf("restored cluster %s as of %s: %d keys in %d shards", plan.cluster.ID, plan.head.Time.UTC().Format(time.DateTime+" UTC"), plan.totals.Keys, plan.totals.Shards))
	return nil
}

func (o Options) progress() func(string) {
	if o.Progress == nil {
		return func(string) {}
	}
	return o.Progress
}

// emptyDirectory is the end of prepare's error messages. Surviving volume data is newer than the backup, so it must be kept.
const emptyDirectory = "an empty data directory (--data-dir), but keep volumes/ and copies/ in it; nothing was changed"

// prepare refuses a directory with a cluster, removes what an interrupted restore has left, and marks the directory.
func prepare(dir datadir.Dir) error {
	self, err := pki.Load(string(dir), time.Now())
	if err == nil {
		return fmt.Errorf("%s belongs to cluster %s: restore a backup into %s", dir, self.Cluster().ID, emptyDirectory)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s holds an identity: a backup is restored into %s", dir, emptyDirectory)
	}
	interrupted, err := dir.Has(datadir.Restoring)
	if err == nil && interrupted {
		err = abandon(dir)
	}
	if err != nil {
		return err
	}
	if dir.HoldsStore() {
		return fmt.Errorf("%s holds a store: a backup is restored into %s", dir, emptyDirectory)
	}
	return dir.Set(datadir.Restoring)
}

// abandon removes what a restore has created. A restore writes the identity last, so a directory with an identity needs no cleanup.
func abandon(dir datadir.Dir) error {
	return errors.Join(pki.Forget(string(dir)), os.RemoveAll(dir.Store()), dir.Clear(datadir.Restoring))
}

// restorePlan is the result of the first pass over a backup file.
type restorePlan struct {
	head    backupfile.Head
	totals  backupfile.Totals
	cluster *pki.Cluster
	name    string
	backup  string
	now     time.Time
	former  records.Former
}

// warnOfCollisions does not refuse: the cluster may have run with the same collision, and this may be its only host.
func (p *restorePlan) warnOfCollisions(progress func(string)) {
	uses, _ := hostnet.Uses() // the peer reports the error
	for _, cidr := range []netip.Prefix{p.cluster.ClusterCIDR, p.cluster.ServiceCIDR} {
		if use, collides := cidrs.Collision(cidr, uses); collides {
			progress(warning.Unavailable.Linef("this host's %s collides with the backup's CIDR %s, and is lost when the peer starts", use.What, cidr))
		}
	}
}

// readPlan verifies that the file is complete, and collects what must be known before any of it is written.
func readPlan(file io.ReadSeeker, key backupfile.Key, name string, now time.Time) (*restorePlan, error) {
	r, err := rewound(file, key)
	if err != nil {
		return nil, err
	}
	p := &restorePlan{head: r.Head(), cluster: &pki.Cluster{}, name: name, now: now}
	if err := json.Unmarshal(r.Secrets(), p.cluster); err != nil {
		return nil, fmt.Errorf("%w: its secrets do not fit together: %w", backupfile.ErrDamaged, err)
	}
	if ahead := p.head.Time.Sub(now); ahead > store.MaxAhead {
		return nil, fmt.Errorf("the backup is from %s, and this host's clock says %s: set the "+
			"clock", p.head.Time.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
	}
	for {
		shard, kvs, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		for _, kv := range kvs {
			if shard != consensus.MetaShard {
				break
			}
			if err := p.former.Note(kv); err != nil {
				return nil, fmt.Errorf("%w: %w", backupfile.ErrDamaged, err)
			}
		}
	}
	p.totals = r.Totals()
	return p, nil
}

func rewound(file io.ReadSeeker, key backupfile.Key) (*backupfile.Reader, error) {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("read the backup: %w", err)
	}
	return backupfile.NewReader(file, key)
}

// fill creates the peer's keys and its store with the backup's contents. It writes the identity last, because that makes the directory a
// cluster's. look, if set, is called with the filled store.
func (p *restorePlan) fill(ctx context.Context, dir datadir.Dir, file io.ReadSeeker, key backupfile.Key, progress func(string), look func(*consensus.Host) error) error {
	pending, err := pki.Prepare(string(dir))
	if err != nil {
		return err
	}
	// A new gossip key keeps returning former peers out of the new peers' gossip.
	gossip := make([]byte, len(p.cluster.GossipKey))
	if _, err := rand.Read(gossip); err != nil {
		return err
	}
	p.cluster.SetGossipKey(gossip)
	shards := uint64(1)
	for _, shard := range p.head.Shards {
		shards = max(shards, shard)
	}
	host, err := consensus.Open(ctx, consensus.Config{
		PeerID: pending.ID, ClusterID: p.cluster.ID, Dir: dir.Store(), DataShards: int(shards),
		Listen: func(string) (net.Listener, error) { return newDeafListener(), nil },
		Dial: func(context.Context, string, string) (net.Conn, error) {
			return nil, errors.New("no other peer takes part in a restore")
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	err = p.load(ctx, host, pending.ID, file, key, progress)
	if err == nil && look != nil {
		err = look(host)
	}
	if err := errors.Join(err, host.Shutdown(ctx)); err != nil {
		return err
	}
	_, err = pending.Found(p.now, p.cluster, p.name, nil)
	return err
}

func (p *restorePlan) load(ctx context.Context, host *consensus.Host, self string, file io.ReadSeeker, key backupfile.Key, progress func(string)) error {
	if err := host.Found(ctx); err != nil {
		return err
	}
	r, err := rewound(file, key)
	if err != nil {
		return err
	}
	last := uint64(store.MaxShard + 1)
	for {
		shard, kvs, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if shard != last {
			progress(fmt.Sprintf("restoring shard %d", shard))
			last = shard
		}
		if err := restoreKeys(ctx, host, shard, p.ops(shard, kvs)); err != nil {
			return err
		}
	}
	return restoreKeys(ctx, host, consensus.MetaShard, p.former.Succession(self, p.name))
}

// ops converts the keys of a backup into the ops to write.
func (p *restorePlan) ops(shard uint64, kvs []store.KV) []store.Op {
	ops := make([]store.Op, 0, len(kvs))
	for _, kv := range kvs {
		value, kept := storekey.Restore(kv.Key, kv.Value, p.backup)
		if shard == consensus.MetaShard {
			kv.Key = records.RestoredKey(kv.Key, p.name)
			value = moves.Restored(value)
		}
		if kept && (kv.Expires == 0 || kv.Expires > p.now.UnixMilli()) {
			ops = append(ops, store.Op{Key: kv.Key, Value: value, Expires: kv.Expires})
		}
	}
	return ops
}

// restoreBytes limits the size of one transaction of a restore. A single object may be larger.
const restoreBytes = 1 << 20

func restoreKeys(ctx context.Context, host *consensus.Host, shard uint64, ops []store.Op) error {
	for len(ops) > 0 {
		n, size := 0, 0
		for n < len(ops) && (n == 0 || size+len(ops[n].Value) < restoreBytes) {
			size += len(ops[n].Value) + len(ops[n].Key)
			n++
		}
		if _, err := host.Propose(ctx, shard, store.Transaction{Ops: ops[:n]}); err != nil {
			return fmt.Errorf("restore shard %d: %w", shard, err)
		}
		ops = ops[n:]
	}
	return nil
}

// deafListener is a listener that never accepts a connection.
type deafListener struct {
	once   sync.Once
	closed chan struct{}
}

func newDeafListener() *deafListener { return &deafListener{closed: make(chan struct{})} }

func (l *deafListener) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

func (l *deafListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *deafListener) Addr() net.Addr { return &net.UnixAddr{Name: "nowhere", Net: "unix"} }
