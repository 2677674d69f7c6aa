package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/record"

	"shoal/peer/liveness/clock"
	"shoal/peer/transport"
)

// client is the node's way to the API: that of its own peer, which begins to serve later than the node opens, or a guest's feeder's.
type client struct {
	clock   *clock.Clock
	link    *transport.Link
	self    string // the peer's ID
	members Members
	guest   *guestClient // nil unless the peer is a guest
	log     *slog.Logger

	own    atomic.Pointer[kubernetes.Clientset]
	events atomic.Pointer[record.EventRecorder]
	sign   atomic.Pointer[TokenSigner]
}

// TokenSigner makes a pod's token by what this peer knows of pod and account.
type TokenSigner func(ctx context.Context, namespace, account string,
	spec authenticationv1.TokenRequestSpec) (*authenticationv1.TokenRequestStatus, error)

var errStarting = errors.New("the API of this peer is starting")

// api is the peer's own, once it serves.
func (c *client) api() (*kubernetes.Clientset, error) {
	if c.guest != nil && !c.guest.Connected() {
		return nil, errNoFeeder
	}
	if own := c.own.Load(); own != nil {
		return own, nil
	}
	return nil, errStarting
}

// writer is for what the node says of itself and its pods. A peer whose clock is off takes no writes. After a restart its node would count as
// lost for as long as that lasts, and its pods would be replaced although it runs them. So it asks another peer then.
func (c *client) writer() (kubernetes.Interface, error) {
	if c.indirect() {
		return c.other()
	}
	return c.api()
}

// indirect reports whether writer goes through another peer, with the node's credentials.
func (c *client) indirect() bool { return c.guest == nil && c.clock.Problem() != "" }

// other reaches the API of whichever other peer answers first, as this one's node.
func (c *client) other() (kubernetes.Interface, error) {
	others := &http.Transport{DisableKeepAlives: true, DialTLSContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		err := errNobody
		for _, id := range c.members.Alive() {
			if id == c.self {
				continue
			}
			var conn net.Conn
			if conn, err = c.link.DialAPI(ctx, id); err == nil {
				return conn, nil
			}
		}
		return nil, err
	}}
	return kubernetes.NewForConfig(&rest.Config{Host: "https://peer", Transport: others})
}

var errNobody = errors.New("no other peer is known to be alive")

// event records what users should know about an object. Before the API serves it says nothing.
func (c *client) event(about runtime.Object, kind, reason, message string) {
	if recorder := c.events.Load(); recorder != nil {
		(*recorder).Event(about, kind, reason, message)
	}
}

// askTimeout bounds one attempt to see what a majority says.
const askTimeout = 2 * time.Second

// read reads what is stored now, or else, where that cannot be found out in time, any copy of it (resourceVersion 0): a container that ends
// is started again, and one that needs a Service of another namespace is started, whether or not a shard has a quorum.
func read[T any](ctx context.Context, c *client, get func(ctx context.Context, api *kubernetes.Clientset, at string) (T, error)) (T, error) {
	api, err := c.api()
	if err != nil {
		var none T
		return none, err
	}
	bounded, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	stored, err := get(bounded, api, "")
	if err == nil || apierrors.IsNotFound(err) || ctx.Err() != nil {
		return stored, err
	}
	c.log.Debug("reading a pod's referenced objects from any replica", "error", err)
	return get(ctx, api, "0")
}
