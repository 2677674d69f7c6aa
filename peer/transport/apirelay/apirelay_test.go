package apirelay

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal/peer/pki"
	"shoal/peer/transport"
)

const token = "an-administrators-token"

// rig is a guest and its feeder, with real certificates on loopback.
type rig struct {
	cluster       *pki.Cluster
	feeder, guest *transport.Link
	guestID       string
	cutOff        atomic.Bool

	mu      sync.Mutex
	seen    bytes.Buffer  // all that the guest has relayed, in both directions
	kubelet []http.Header // of the requests that the guest's kubelet API got
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newRig(t *testing.T) *rig {
	now, log := time.Now(), slog.New(slog.DiscardHandler)
	r := &rig{cluster: must(pki.Found(now, netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("10.96.0.0/16")))}
	full := must(must(pki.Prepare(t.TempDir())).Found(now, r.cluster, "full", []netip.Addr{netip.MustParseAddr("127.0.0.1")}))
	pending := must(pki.Prepare(t.TempDir()))
	leaf := must(r.cluster.SignGuest(now, must(x509.ParseCertificateRequest(must(pending.Request()))), "shop"))
	state := r.cluster.StateFor(leaf, netip.MustParsePrefix("10.32.1.0/24"), []pki.Contact{{ID: full.ID}})
	guest := must(pending.CompleteGuest(now, state, "shop"))
	r.guestID = guest.ID
	resolve := func(id string) (string, error) {
		return map[string]*transport.Link{full.ID: r.feeder, guest.ID: r.guest}[id].Addr().String(), nil
	}
	r.feeder = must(transport.Open(transport.Config{Identity: full, Listen: "127.0.0.1", Resolve: resolve, Logger: log}))
	r.guest = must(transport.Open(transport.Config{Identity: guest, Listen: "127.0.0.1", Resolve: resolve, Logger: log}))

	kubelet := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.kubelet = append(r.kubelet, request.Header)
		w.Header().Set("Set-Cookie", "session=planted")
		fmt.Fprint(w, "kubelet")
	}))
	t.Cleanup(kubelet.Close)
	server := &Server{
		Guest: func(id string) (pki.PeerRecord, bool) {
			return pki.PeerRecord{Name: "shop", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.7")}}, id == guest.ID
		},
		TLS: r.feeder.ForRelayedUsers, Log: log,
		API: http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
			user := request.Header.Get("Authorization")
			if chain := request.TLS.PeerCertificates; len(chain) > 0 {
				user = chain[0].Subject.CommonName
			}
			fmt.Fprintf(w, "api %s %s", request.Proto, user)
		}),
		GuardKubelet: func(node string, next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
				if node != "shop" || request.Header.Get("Authorization") == "" {
					http.Error(w, "Unauthorized", http.StatusUnauthorized)
					return
				}
				next.ServeHTTP(w, request)
			})
		},
		DialKubelet: func(context.Context, string) (net.Conn, error) {
			return net.Dial("tcp", kubelet.Listener.Addr().String())
		},
	}
	guests := must(r.feeder.ListenFor(Service, transport.TrustedAndGuests))
	dial := func(ctx context.Context) (net.Conn, error) {
		if r.cutOff.Load() {
			return nil, errors.New("no feeder")
		}
		conn, err := r.guest.Dial(ctx, full.ID, Service)
		return tapped{conn, r}, err
	}
	var running sync.WaitGroup
	for _, run := range []func(context.Context) error{
		r.feeder.Run, r.guest.Run,
		func(ctx context.Context) error { return server.Serve(ctx, guests) },
		func(ctx context.Context) error { return Forward(ctx, r.guest.API(), dial, log) },
	} {
		running.Go(func() {
			if err := run(t.Context()); err != nil && !errors.Is(err, net.ErrClosed) {
				t.Error(err)
			}
		})
	}
	t.Cleanup(running.Wait)
	return r
}

type tapped struct {
	net.Conn
	rig *rig
}

func (c tapped) note(b []byte) {
	c.rig.mu.Lock()
	defer c.rig.mu.Unlock()
	c.rig.seen.Write(b)
}

func (c tapped) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.note(b[:n])
	return n, err
}

func (c tapped) Write(b []byte) (int, error) {
	c.note(b)
	return c.Conn.Write(b)
}

// get requests a URL through the guest's port, whatever host the URL names, and verifies the certificate for that host.
func (r *rig) get(url string, h2 bool, header http.Header, certificates ...tls.Certificate) (*http.Response, string, error) {
	client := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("tcp", r.guest.Addr().String())
		},
		TLSClientConfig:   &tls.Config{RootCAs: r.cluster.CAPool(), Certificates: certificates},
		ForceAttemptHTTP2: h2,
	}
	defer client.CloseIdleConnections()
	request := must(http.NewRequest(http.MethodGet, url, nil))
	request.Header = header
	response, err := client.RoundTrip(request)
	if err != nil {
		return nil, "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return response, string(body), err
}

func TestRelaySeesOnlyCiphertext(t *testing.T) {
	r := newRig(t)
	for h2, want := range map[bool]string{false: "api HTTP/1.1 " + token, true: "api HTTP/2.0 " + token} {
		for _, host := range []string{"192.0.2.7", "shop", "localhost"} {
			if _, got, err := r.get("https://"+host+":7443/api", h2, http.Header{"Authorization": {token}}); err != nil || got != want {
				t.Errorf("at %s: got %q, %v; want %q", host, got, err, want)
			}
		}
	}
	certificate, key, err := r.cluster.Client(time.Now(), time.Hour, "anna")
	if err != nil {
		t.Fatal(err)
	}
	if _, got, err := r.get("https://shop:7443/api", true, http.Header{}, must(tls.X509KeyPair(certificate, key))); got != "api HTTP/2.0 anna" {
		t.Errorf("with a client certificate: %q, %v", got, err)
	}
	if _, _, err := r.get("https://192.0.2.8:7443/api", true, http.Header{}); !errors.As(err, new(x509.HostnameError)) {
		t.Errorf("at an address that is not the guest's: %v", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen.Len() == 0 || bytes.Contains(r.seen.Bytes(), []byte(token)) || bytes.Contains(r.seen.Bytes(), []byte("anna")) {
		t.Errorf("the guest has seen %d bytes, or a credential among them", r.seen.Len())
	}
	if len(r.kubelet) > 0 {
		t.Error("a request to the API has reached the guest's kubelet API")
	}
}

func TestRelayStripsCredentialsForTheKubeletAPI(t *testing.T) {
	r := newRig(t)
	if response, _, err := r.get("https://shop:10250/metrics", true, http.Header{}); err != nil || response.StatusCode != http.StatusUnauthorized {
		t.Fatalf("without credentials: %v, %v", response, err)
	}
	response, body, err := r.get("https://192.0.2.7:10250/metrics", true, http.Header{
		"Authorization": {token}, "Cookie": {"session=" + token}, "X-Api-Key": {token}, "Accept": {"text/plain"},
		"Sec-Websocket-Protocol": {"v5.channel.k8s.io, base64url.bearer.authorization.k8s.io." + token},
	})
	if err != nil || body != "kubelet" || response.Header.Get("Set-Cookie") != "" {
		t.Fatalf("got %q, %v, %v", body, response, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := r.kubelet; len(got) != 1 || strings.Contains(fmt.Sprint(got), token) || got[0].Get("Accept") != "text/plain" ||
		got[0].Get("Sec-Websocket-Protocol") != "v5.channel.k8s.io" {
		t.Errorf("the guest got %v", got)
	}
}

func TestRelayWithoutAFeederClosesAndRecovers(t *testing.T) {
	r := newRig(t)
	r.cutOff.Store(true)
	if _, _, err := r.get("https://shop:7443/api", true, http.Header{}); err == nil {
		t.Fatal("a request succeeded without a feeder")
	}
	r.cutOff.Store(false)
	if _, _, err := r.get("https://shop:7443/api", true, http.Header{}); err != nil {
		t.Fatal(err)
	}
}

func TestRelayLeavesServicesToTheGuest(t *testing.T) {
	r := newRig(t)
	listener := must(r.guest.Listen("shoal/kubelet"))
	go func() {
		if conn, err := listener.Accept(); err == nil {
			fmt.Fprint(conn, "hello")
			conn.Close()
		}
	}()
	conn, err := r.feeder.Dial(t.Context(), r.guestID, "shoal/kubelet")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got, err := io.ReadAll(conn); string(got) != "hello" {
		t.Errorf("read %q, %v", got, err)
	}
}
