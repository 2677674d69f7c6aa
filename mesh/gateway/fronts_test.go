package gateway

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/quic-go/quic-go/http3"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/table"
)

// fronts is a table that serves one rule in every version of HTTP.
type fronts struct {
	*table.Table
	plain, secure string // addresses
	tls           *tls.Config
}

// The protocols of fronts.client.
const (
	overHTTP1    = "HTTP/1.1"
	overH2C      = "h2c"
	overHTTP1TLS = "HTTP/1.1 over TLS"
	overHTTP2    = "HTTP/2"
	overHTTP3    = "HTTP/3"
)

var allProtocols = []string{overHTTP1, overH2C, overHTTP1TLS, overHTTP2, overHTTP3}

func newFronts(t testing.TB, b table.Backend, rule table.Rule) *fronts {
	certificate, pool := certificateFor(t, "web.example.com")
	f := &fronts{tls: &tls.Config{RootCAs: pool, ServerName: "web.example.com"}}
	f.Table, f.plain = single(t, b, rule)
	for f.secure == "" || !isFreeForUDP(f.secure) {
		f.secure = freeAddress(t)
	}
	f.Certificates = map[string]table.Certificate{"c": certificate}
	f.Listeners = append(f.Listeners, table.Listener{
		Name: "https", Bind: []string{f.secure}, Protocol: table.HTTPS, HTTP3: true, Routes: f.Listeners[0].Routes,
		TLS: &table.ListenerTLS{Certificates: []string{"c"}},
	})
	return f
}

func isFreeForUDP(address string) bool {
	socket, err := listenExclusively(address)
	return err == nil && socket.Close() == nil
}

// client returns a client without connections, and the gateway's URL.
func (f *fronts) client(t testing.TB, protocol string) (*http.Client, string) {
	client := &http.Client{Timeout: polling.Timeout(), CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	if protocol == overHTTP3 {
		transport := &http3.Transport{TLSClientConfig: f.tls.Clone(), DisableCompression: true}
		t.Cleanup(func() { transport.Close() })
		client.Transport = transport
		return client, "https://" + f.secure
	}
	transport := &http.Transport{TLSClientConfig: f.tls.Clone(), Protocols: new(http.Protocols), DisableCompression: true}
	t.Cleanup(transport.CloseIdleConnections)
	transport.Protocols.SetHTTP1(protocol == overHTTP1 || protocol == overHTTP1TLS)
	transport.Protocols.SetHTTP2(protocol == overHTTP2)
	transport.Protocols.SetUnencryptedHTTP2(protocol == overH2C)
	client.Transport = transport
	if protocol == overHTTP1 || protocol == overH2C {
		return client, "http://" + f.plain
	}
	return client, "https://" + f.secure
}

// each runs a subtest for every protocol.
func (f *fronts) each(t *testing.T, test func(t *testing.T, client *http.Client, url string)) {
	for _, protocol := range allProtocols {
		t.Run(protocol, func(t *testing.T) {
			client, url := f.client(t, protocol)
			test(t, client, url)
		})
	}
}

// begin returns a response whose body has not been read.
func begin(t testing.TB, client *http.Client, url string) *http.Response {
	t.Helper()
	response, err := client.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	return response
}

// awaitMetric waits for a line of the gateway's metrics.
func awaitMetric(t testing.TB, g *Gateway, line string) {
	t.Helper()
	polling.Soon(t, line, func(context.Context) error {
		var text strings.Builder
		if err := g.WriteMetrics(&text); err != nil || !strings.Contains(text.String(), "\n"+line+"\n") {
			return fmt.Errorf("%v: %s", err, &text)
		}
		return nil
	})
}

// twoParts sends "first,", and "second" when release is closed.
func twoParts(release <-chan struct{}) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/slow" {
			return
		}
		fmt.Fprint(w, "first,")
		w.(http.Flusher).Flush()
		select {
		case <-release:
			fmt.Fprint(w, "second")
		case <-r.Context().Done():
		}
	}
}
