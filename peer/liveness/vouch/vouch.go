// Package vouch reports to other peers that a host is alive while its peer process is down or stalled, so that its pods are not replaced.
//
// A peer announces a graceful restart and gets a grace period (records.MarkRestarting). A crashed or stalled peer cannot, so Run does it from another
// process on the host, repeatedly, until the peer is back. The receiving peer writes the same record.
//
// Pods that must not run twice keep running exactly as long as the other peers wait: only a successful response extends the watchdog's deadline
// (package fence). An isolated host gets no response.
package vouch

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"shoal/internal/sleep"
	"shoal/peer/health/crashlog"
	"shoal/peer/host/datadir"
	"shoal/peer/pki"
	"shoal/peer/transport"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/replvol/control"
)

const (
	// Path is the path of the request in the node service.
	Path = "/away"
	// service and guestService repeat the service names of package noderpc, which is too large to import into this binary.
	service, guestService = "node", "guest"

	// pause is the time between two successful requests, and retry the time after a failed one.
	pause, retry = 4 * time.Second, 250 * time.Millisecond
	// headStart is how long a peer has to respond before the next one is asked, too.
	headStart = 200 * time.Millisecond
	// maxReached is how many peers may accept a connection before no further peer is asked. If none of them responds, the cluster is probably
	// overloaded or has no quorum, and more TLS handshakes would prolong that.
	maxReached = 3
	// afterwards is the pause once the grace period is over. From then on the requests only report that the host is alive, and why
	// the peer does not start.
	afterwards = 15 * time.Second
	// limit is the timeout of one request.
	limit = 3 * time.Second

	// forGood is a downtime above every grace period. The host's pods may have been replaced, even if the setting was raised since.
	forGood = time.Duration(math.MaxInt64)
)

// Request says how long the caller's peer has been down, and why its starts have failed.
type Request struct {
	Away time.Duration `json:"away"`
	crashlog.Report
}

// Answer says how long the cluster waits for the host, counted from the request. 0 means that the grace period is over, or the Node was deleted.
type Answer struct {
	Lasts time.Duration `json:"lasts"`
}

// Voucher vouches for one host.
type Voucher struct {
	Data  datadir.Dir
	Fence fence.Dir
	Log   *slog.Logger

	link  *transport.Link
	guest *pki.GuestState // nil on a full peer
	// reached counts the peers that have accepted a connection in the current call of ask.
	reached atomic.Int32

	// See disk.go.
	probing      atomic.Bool
	diskFailure  atomic.Value // string
	lastIdentity atomic.Pointer[pki.Peer]
	lastSeeds    atomic.Value // []string
}

// Run vouches until ctx ends.
func (v *Voucher) Run(ctx context.Context) {
	begun := time.Now()
	v.diskFailure.Store("") // the disk may have been repaired since the last run
	if err := v.open(); err != nil {
		v.Log.Error("no process can report to the other peers that this host is alive", "error", err)
		return
	}
	defer v.link.Close()
	for waited := true; ; {
		wait := afterwards
		if waited {
			waited, wait = v.vouch(ctx, time.Since(begun))
		} else if _, err := v.ask(ctx, Request{Away: forGood, Report: v.report()}); err != nil {
			v.Log.Debug("could not report to any peer that this host is alive", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
	}
}

// vouch asks the cluster to wait. It reports whether the cluster does, and when to ask again.
func (v *Voucher) vouch(ctx context.Context, away time.Duration) (waited bool, next time.Duration) {
	report := v.report()
	// The grace period is for a host whose pods still work. Otherwise it lapses, as for an isolated host, and the request only gives the reason.
	failOver := report.Disk != "" || (control.Place{StateDir: string(v.Fence)}).WantsFailover()
	if failOver {
		away = forGood
	}
	asked := time.Now()
	answer, err := v.ask(ctx, Request{Away: away, Report: report})
	switch {
	case ctx.Err() != nil:
		return true, pause
	case err != nil:
		v.Log.Debug("could not report to any peer that this host is alive", "error", err)
		return true, sleep.Jitter(retry)
	case failOver:
		return true, pause
	case answer.Lasts == 0:
		v.Log.Warn("the peer has been down longer than the grace period, or its Node was deleted; its pods will be replaced")
		return false, afterwards
	}
	if err := v.Fence.Extend(asked.Add(answer.Lasts)); err != nil {
		v.Log.Error("pods that must not run twice will be stopped, because the watchdog could not be notified of the grace period", "error", err)
	}
	return true, pause
}

// report says why the peer is down.
func (v *Voucher) report() crashlog.Report {
	disk := v.diskError()
	report := crashlog.Read(string(v.Fence))
	report.Disk = disk
	return report
}

// open creates a link that only dials.
func (v *Voucher) open() error {
	self, err := v.identity()
	if err != nil {
		return err
	}
	v.guest = self.GuestState()
	v.link, err = transport.Open(transport.Config{
		Identity: self, Logger: v.Log, DialTimeout: limit, HandshakeTimeout: limit, Connect: v.connect,
		Resolve:  func(string) (string, error) { return "", errors.ErrUnsupported }, // peers are asked by address
		OpenPort: func(context.Context, string) (net.Listener, error) { return noPort{}, nil },
	})
	return err
}

func (v *Voucher) connect(ctx context.Context, address string) (net.Conn, error) {
	conn, err := transport.Connect(ctx, address)
	if err == nil {
		v.reached.Add(1)
	}
	return conn, err
}

// noPort is the listener of a process that only dials.
type noPort struct{}

func (noPort) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (noPort) Close() error              { return nil }
func (noPort) Addr() net.Addr            { return &net.TCPAddr{} }

// peers are the addresses to ask.
func (v *Voucher) peers() (addresses []string) {
	if v.guest == nil {
		return v.seeds()
	}
	for _, contact := range v.guest.Trusted {
		if !contact.Witness {
			addresses = append(addresses, contact.Address.String())
		}
	}
	return addresses
}

// ask asks the known peers, each with a head start on the next, and returns the first response.
func (v *Voucher) ask(ctx context.Context, request Request) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	type outcome struct {
		answer Answer
		err    error
	}
	peers := v.peers()
	if len(peers) == 0 {
		return Answer{}, errors.New("no other peer is known")
	}
	if len(peers) > maxReached { // so that neither all hosts nor all retries ask the same few
		rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	}
	v.reached.Store(0)
	outcomes := make(chan outcome, len(peers))
	for i, address := range peers {
		go func() {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Duration(i) * headStart):
			}
			if v.reached.Load() >= maxReached {
				outcomes <- outcome{err: fmt.Errorf("%s was not asked", address)}
				return
			}
			answer, err := v.askOne(ctx, address, request)
			outcomes <- outcome{answer, err}
		}()
	}
	var failed error
	for range peers {
		select {
		case <-ctx.Done():
			return Answer{}, errors.Join(ctx.Err(), failed)
		case o := <-outcomes:
			if o.err == nil {
				return o.answer, nil
			}
			failed = errors.Join(failed, o.err)
		}
	}
	return Answer{}, failed
}

func (v *Voucher) askOne(ctx context.Context, address string, asked Request) (answer Answer, err error) {
	body, err := json.Marshal(asked)
	if err != nil {
		return answer, err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		if v.guest != nil {
			return v.link.DialAddress(ctx, address, guestService)
		}
		return v.link.DialAddress(ctx, address, service)
	}}}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://peer"+Path, bytes.NewReader(body))
	if err != nil {
		return answer, err
	}
	response, err := client.Do(request)
	if err != nil {
		return answer, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, 4096))
	switch {
	case err != nil:
		return answer, err
	case response.StatusCode != http.StatusOK:
		return answer, fmt.Errorf("%s responded with %s: %s", address, response.Status, bytes.TrimSpace(text))
	}
	return answer, json.Unmarshal(text, &answer)
}
