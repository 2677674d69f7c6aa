package adminserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/upgrade"
	"shoal/peer/state/feed"
	"shoal/peer/transport/noderpc"
	"shoal/placement"
)

// Programs are those that peers run.
type Programs struct {
	*Peer
	// Replace has a staged program put in the place of this one by a process that outlives it; nil where that cannot be.
	Replace   func(dataDir string) error
	exchanges exchanges
}

// NewPrograms is the part of one peer in the replacement of programs.
func NewPrograms(peer *Peer, replace func(dataDir string) error) *Programs {
	return &Programs{Peer: peer, Replace: replace, exchanges: newExchanges()}
}

// exchanges is what has to be known from one call to the next.
type exchanges struct {
	// taking is held by the one exchange that may be under way.
	taking chan struct{}
	// digest is that of the program that runs, once it was asked for.
	digest chan string
}

func newExchanges() exchanges {
	e := exchanges{taking: make(chan struct{}, 1), digest: make(chan string, 1)}
	e.digest <- ""
	return e
}

// self is the digest of this program. It is found once: that takes a second on a small board.
func (e exchanges) self() (digest string, err error) {
	digest = <-e.digest
	defer func() { e.digest <- digest }()
	if digest == "" {
		digest, err = upgrade.Self()
	}
	return digest, err
}

// Running says which program a peer of the cluster runs.
func (p *Programs) Running(ctx context.Context, peerID string) (*upgrade.Running, error) {
	if peerID == "" || peerID == p.Self.ID {
		return p.own(ctx)
	}
	if p.Feeder != nil {
		return nil, ErrGuest
	}
	running := new(upgrade.Running)
	err := p.Calls.Post(ctx, peerID, noderpc.ProgramPath, struct{}{}, running)
	if errors.Is(err, noderpc.ErrUnknownCall) {
		return &upgrade.Running{}, nil
	}
	return running, err
}

func (p *Programs) own(ctx context.Context) (*upgrade.Running, error) {
	digest, err := p.exchanges.self()
	if err != nil {
		return nil, err
	}
	formats, err := p.formats()
	if err != nil {
		return nil, err
	}
	return &upgrade.Running{
		Version: p.Version, Digest: digest, Arch: runtime.GOARCH, Formats: formats, Busy: p.busy(ctx), Last: p.lastExchange(),
	}, nil
}

// formats are those that the next binary must read.
func (p *Programs) formats() (upgrade.Formats, error) {
	formats, err := upgrade.Here(p.DataDir)
	if err == nil && p.Guests != nil && len(p.Guests.All()) > 0 {
		formats.WithGuests()
	}
	return formats, err
}

// lastExchange is how the program that runs came to do so, nil if nobody has written that down.
func (p *Programs) lastExchange() *upgrade.Exchange {
	text, err := os.ReadFile(filepath.Join(p.DataDir, upgrade.ExchangeFile))
	last := new(upgrade.Exchange)
	if err != nil || json.Unmarshal(text, last) != nil {
		return nil
	}
	return last
}

// busy says why this peer is not in good health or has not caught up, so that the others must stay where they are.
func (p *Programs) busy(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	if p.Witness {
		return replicasBusy(ctx, p.Host)
	}
	serving, err := p.serving()
	if err != nil {
		return upgrade.Starting
	}
	if p.Feeder != nil {
		return p.guestProblem(ctx, serving)
	}
	if err := serving.API.Ready(ctx); err != nil {
		return "its API is not ready: " + firstLine(err)
	}
	if busy := replicasBusy(ctx, p.Host); busy != "" {
		return busy
	}
	return p.nodeTrouble(ctx)
}

// replicasBusy says which copy here does not work or has not caught up, "" if all have.
func replicasBusy(ctx context.Context, host *consensus.Host) string {
	for _, shard := range host.Status() {
		switch {
		case shard.Trouble != "":
			return fmt.Sprintf("its replica of shard %d has failed: %s", shard.Shard, shard.Trouble)
		case shard.Quarantine != "":
			return fmt.Sprintf("its replica of shard %d is quarantined: %s", shard.Shard, shard.Quarantine)
		case shard.Local && host.AwaitReplica(ctx, shard.Shard) != nil:
			return fmt.Sprintf("its replica of shard %d is catching up", shard.Shard)
		}
	}
	return ""
}

// nodeTrouble is why the cluster does not count on this node.
func (p *Programs) nodeTrouble(ctx context.Context) string {
	stored, found, _, err := p.Host.Get(ctx, consensus.MetaShard, feed.Nodes+p.Self.Name, consensus.Linearizable)
	if err != nil {
		return "it cannot reach the meta shard: " + firstLine(err)
	}
	if !found {
		return "its node is not registered yet"
	}
	object, err := feed.Decode(stored.Value, stored.Mod)
	node, isNode := object.(*corev1.Node)
	if err != nil || !isNode {
		return "its node cannot be read"
	}
	if ready := placement.NodeCondition(node, corev1.NodeReady); ready == nil || ready.Status != corev1.ConditionTrue {
		return "its node is not ready"
	}
	return ""
}

// Send gives a peer of the cluster another program.
func (p *Programs) Send(ctx context.Context, peerID string, next adminapi.Next) error {
	if peerID == "" || peerID == p.Self.ID {
		return p.take(ctx, next.Digest, next.Size, next.Content)
	}
	if p.Feeder != nil {
		return ErrGuest
	}
	return p.Calls.ReplaceProgram(ctx, peerID, next.Digest, next.Size, next.Content)
}

// take puts a program beside this one, if it can take over here, and has that done by a process that outlives this one.
func (p *Programs) take(ctx context.Context, digest string, size int64, content io.Reader) error {
	if p.Replace == nil {
		return errors.New("this peer's binary cannot be replaced: the peer was not started by `peer join`")
	}
	if _, err := p.serving(); err != nil && !p.Witness {
		return err
	}
	select {
	case p.exchanges.taking <- struct{}{}:
		defer func() { <-p.exchanges.taking }()
	default:
		return errors.New("another binary is already being uploaded to this peer")
	}
	if size <= 0 {
		return errors.New("no binary was uploaded")
	}
	path, err := os.Executable()
	if err != nil {
		return err
	}
	formats, err := p.formats()
	if err != nil {
		return err
	}
	next, err := upgrade.Stage(ctx, path, content, size, digest, formats)
	if err != nil {
		return err
	}
	p.Log.Info("replacing this peer's binary", "version", next.Version, "sha256", next.Digest)
	if err := upgrade.Begin(p.DataDir, next); err != nil {
		return err
	}
	return p.Replace(p.DataDir)
}

// Restart starts this peer anew, as the program that is in its place now. Its pods run on.
func (p *Programs) Restart(context.Context) error {
	// The answer gets out first: what is being asked when the peer ends has a second.
	time.AfterFunc(10*time.Millisecond, p.Process.Restart)
	return nil
}

// Handle serves what other peers ask about this one's program.
func (p *Programs) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+noderpc.ProgramPath, noderpc.Handler(func(r *http.Request, _ struct{}) (*upgrade.Running, error) {
		return p.own(r.Context())
	}))
	mux.Handle("POST "+noderpc.ReplacePath, noderpc.ReplaceHandler(p.take))
}
