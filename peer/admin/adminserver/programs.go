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
	"shoal/internal/rules/protocol"
	"shoal/peer/maintenance/upgrade"
	"shoal/peer/state/feed"
	"shoal/peer/transport/noderpc"
	"shoal/peer/wire/adminapi"
	"shoal/placement"
)

// Programs reports and replaces the binaries that peers run.
type Programs struct {
	*Peer
	// Replace starts a process that outlives this peer and installs the staged binary. It is nil if the binary cannot be replaced.
	Replace      func(dataDir string) error
	upgradeState upgradeState
}

// NewPrograms returns the Programs of a peer.
func NewPrograms(peer *Peer, replace func(dataDir string) error) *Programs {
	return &Programs{Peer: peer, Replace: replace, upgradeState: newUpgradeState()}
}

// upgradeState is the state that calls share.
type upgradeState struct {
	// uploading is a semaphore that allows one upload at a time.
	uploading chan struct{}
	// digest caches the digest of the running binary, and is its own lock. The value is empty until first use.
	digest chan string
}

func newUpgradeState() upgradeState {
	e := upgradeState{uploading: make(chan struct{}, 1), digest: make(chan string, 1)}
	e.digest <- ""
	return e
}

// self returns the digest of the running binary. It is computed once, because that takes a second on a small board.
func (e upgradeState) self() (digest string, err error) {
	digest = <-e.digest
	defer func() { e.digest <- digest }()
	if digest == "" {
		digest, err = upgrade.Self()
	}
	return digest, err
}

// Running describes the binary that a peer runs. An empty peerID means this peer.
func (p *Programs) Running(ctx context.Context, peerID string) (*adminapi.Running, error) {
	if peerID == "" || peerID == p.Self.ID {
		return p.own(ctx)
	}
	if p.Feeder != nil {
		return nil, ErrGuest
	}
	running := new(adminapi.Running)
	return running, p.Calls.Post(ctx, peerID, noderpc.ProgramPath, struct{}{}, running)
}

func (p *Programs) own(ctx context.Context) (*adminapi.Running, error) {
	digest, err := p.upgradeState.self()
	if err != nil {
		return nil, err
	}
	formats, err := upgrade.Here(p.DataDir)
	if err != nil {
		return nil, err
	}
	return &adminapi.Running{
		Version: p.Version, Level: protocol.Current, Digest: digest, Arch: runtime.GOARCH, Formats: formats,
		Busy: p.busy(ctx), Last: p.lastExchange(),
	}, nil
}

// lastExchange returns the record of the last replacement of the binary, or nil if there is none.
func (p *Programs) lastExchange() *adminapi.Exchange {
	text, err := os.ReadFile(filepath.Join(p.DataDir, upgrade.ExchangeFile))
	last := new(adminapi.Exchange)
	if err != nil || json.Unmarshal(text, last) != nil {
		return nil
	}
	return last
}

// busy returns why this peer is unhealthy or has not caught up, or "". An upgrade must not restart other peers meanwhile.
func (p *Programs) busy(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	if p.Witness {
		return replicasBusy(ctx, p.Host)
	}
	serving, err := p.serving()
	if err != nil {
		return adminapi.Starting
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

// replicasBusy describes a local replica that has failed or has not caught up. It returns "" if there is none.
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

// nodeTrouble returns why this peer's Node is not Ready in the store, or "".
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

// Send uploads a new binary to a peer. An empty peerID means this peer.
func (p *Programs) Send(ctx context.Context, peerID string, next adminapi.Next) error {
	if peerID == "" || peerID == p.Self.ID {
		return p.install(ctx, next.Digest, next.Size, next.Content)
	}
	if p.Feeder != nil {
		return ErrGuest
	}
	return p.Calls.ReplaceProgram(ctx, peerID, next.Digest, next.Size, next.Content)
}

// install stages a new binary beside the running one, checks that it can take over on this host, and calls Replace.
func (p *Programs) install(ctx context.Context, digest string, size int64, content io.Reader) error {
	if p.Replace == nil {
		return errors.New("this peer's binary cannot be replaced: the peer was not started by `peer join`")
	}
	if _, err := p.serving(); err != nil && !p.Witness {
		return err
	}
	select {
	case p.upgradeState.uploading <- struct{}{}:
		defer func() { <-p.upgradeState.uploading }()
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
	formats, err := upgrade.Here(p.DataDir)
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

// Restart restarts this peer with the binary that is installed now. Its pods keep running.
func (p *Programs) Restart(context.Context) error {
	// The delay lets the response go out first. Calls in progress at shutdown get one more second.
	time.AfterFunc(10*time.Millisecond, p.Process.Restart)
	return nil
}

// Handle serves other peers' calls to describe and replace this peer's binary.
func (p *Programs) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+noderpc.ProgramPath, noderpc.Handler(func(r *http.Request, _ struct{}) (*adminapi.Running, error) {
		return p.own(r.Context())
	}))
	mux.Handle("POST "+noderpc.ReplacePath, noderpc.ReplaceHandler(p.install))
}
