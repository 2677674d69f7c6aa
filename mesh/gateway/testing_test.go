package gateway

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/testport"
	"shoal/mesh/gateway/table"
)

// start runs a gateway with the table until the test ends.
func start(t testing.TB, tb *table.Table) *Gateway {
	t.Helper()
	g := New(slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(context.Background())
	go g.Run(ctx)
	apply(t, g, tb)
	t.Cleanup(func() {
		cancel()
		done, cancel := context.WithCancel(context.Background())
		cancel()
		g.Drain(done)
	})
	return g
}

func apply(t testing.TB, g *Gateway, tb *table.Table) {
	t.Helper()
	tb.Version = table.Version
	report, err := g.Apply(tb)
	if err != nil {
		t.Fatal(err)
	}
	if len(report.Problems) > 0 {
		t.Fatal(report.Problems)
	}
	for _, l := range report.Listeners {
		for _, b := range l.Binds {
			if b.Error != "" {
				t.Fatalf("%s at %s: %s", l.Name, b.Address, b.Error)
			}
		}
	}
}

// freeAddress returns a reserved address that nothing listens on.
func freeAddress(t testing.TB) string { return testport.Reserve(t) }

// backendOf starts an HTTP server and returns the backend that names it.
func backendOf(t testing.TB, handler http.HandlerFunc) table.Backend {
	t.Helper()
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return table.Backend{Endpoints: []string{server.Listener.Addr().String()}}
}

// said responds with a fixed text.
func said(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }
}

// single is a table with one HTTP listener whose one rule leads to one backend.
func single(t testing.TB, b table.Backend, rule table.Rule) (*table.Table, string) {
	address := freeAddress(t)
	rule.Backends = []table.BackendRef{{Backend: "b", Weight: 1}}
	return &table.Table{
		Listeners: []table.Listener{{Name: "http", Bind: []string{address}, Protocol: table.HTTP, Routes: []table.Route{{Rule: "r"}}}},
		Rules:     map[string]table.Rule{"r": rule},
		Backends:  map[string]table.Backend{"b": b},
	}, address
}

// get returns a response and its body.
func get(t testing.TB, client *http.Client, url string, change ...func(*http.Request)) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range change {
		f(r)
	}
	return do(t, client, r)
}

func do(t testing.TB, client *http.Client, r *http.Request) (*http.Response, string) {
	t.Helper()
	response, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response, string(body)
}

// plain is a client that follows no redirect.
func plain(t testing.TB) *http.Client {
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &http.Client{Transport: transport, CheckRedirect: stay, Timeout: polling.Timeout()}
}

// certificateFor creates a self-signed certificate and a pool that trusts it.
func certificateFor(t testing.TB, names ...string) (table.Certificate, *x509.CertPool) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: names[0]}, DNSNames: names, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	pkcs, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	chain := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(chain))
	return table.Certificate{Chain: chain, Key: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs}))}, pool
}

// to returns a client that dials address for every host and trusts pool.
func to(t testing.TB, address string, pool *x509.CertPool, name string) *http.Client {
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		},
		TLSClientConfig: &tls.Config{RootCAs: pool, ServerName: name}, ForceAttemptHTTP2: true,
	}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: polling.Timeout()}
}

// raw sends a request verbatim and returns the response.
func raw(t testing.TB, address, request string) *http.Response {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(polling.Timeout()))
	if _, err := io.Copy(conn, strings.NewReader(request)); err != nil {
		t.Fatal(err)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	return response
}
