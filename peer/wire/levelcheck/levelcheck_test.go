package levelcheck

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal/internal/rules/protocol"
)

func TestPeerRefusesOnlyClientsThatAreTooFar(t *testing.T) {
	for stated, want := range map[string]string{
		"": "served", protocol.Oldest.Decimal(): "served", protocol.Current.Decimal(): "served", (protocol.Current + 1).Decimal(): "served",
		(protocol.Oldest - 1).Decimal():  "Upgrade the client to " + protocol.Current.String(),
		(protocol.Current + 2).Decimal(): "Upgrade the cluster to " + (protocol.Current + 1).String(),
	} {
		request, response := httptest.NewRequest(http.MethodPost, "/", nil), httptest.NewRecorder()
		if stated != "" {
			request.Header.Set(Header, stated)
		}
		Before(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "served") })).ServeHTTP(response, request)
		body, served := response.Body.String(), want == "served"
		if !strings.Contains(body, want) || strings.Contains(body, "served") != served || (response.Code == Status) == served {
			t.Errorf("level %q gets %d %s", stated, response.Code, body)
		}
		if own := response.Header().Get(Header); stated != "" && own != protocol.Current.Decimal() {
			t.Errorf("level %q is told the level %q", stated, own)
		}
	}
}

// fakePeer notes the requests that reach it.
type fakePeer struct {
	level     string // that it states
	probe     int    // the status of the probe; 404 stands for a release before 0.7
	requested []string
}

func (p *fakePeer) RoundTrip(r *http.Request) (*http.Response, error) {
	p.requested = append(p.requested, r.URL.Path)
	response := httptest.NewRecorder()
	if p.level != "" && r.Header.Get(Header) == protocol.Current.Decimal() {
		response.Header().Set(Header, p.level)
	}
	if r.URL.Path == "/probe" {
		response.WriteHeader(p.probe)
	}
	return response.Result(), nil
}

func clientOf(peer *fakePeer) http.RoundTripper {
	client := &Client{
		KindOf: func(r *http.Request) Kind {
			return map[string]Kind{"/read": Read, "/write": Write, "/exempt": Exempt}[r.URL.Path]
		},
		ProbePath:  "/probe",
		Predates07: func(response *http.Response) bool { return response.StatusCode == http.StatusNotFound },
	}
	return client.Wrap(peer)
}

func statusOf(t *testing.T, client http.RoundTripper, path string) int {
	t.Helper()
	response, err := client.RoundTrip(httptest.NewRequest(http.MethodPost, "http://peer"+path, nil))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	return response.StatusCode
}

func TestClientWritesOnlyToAPeerThatSuits(t *testing.T) {
	current, tooNew := protocol.Current.Decimal(), (protocol.Current + 2).Decimal()
	for name, test := range map[string]struct {
		peer          fakePeer
		sent, arrived string
		status        int
	}{
		"a read costs no probe":     {fakePeer{level: current, probe: 200}, "/read /write /write", "/read /write /write", 200},
		"a first write costs one":   {fakePeer{level: current, probe: 200}, "/write /write /read", "/probe /write /write /read", 200},
		"no level, but new enough":  {fakePeer{probe: 200}, "/read /write /read", "/read /probe /write /read", 200},
		"too old for a read":        {fakePeer{probe: 404}, "/read /write", "/read /probe", Status},
		"too old for a write":       {fakePeer{probe: 404}, "/write /write", "/probe", Status},
		"too old, but exempt":       {fakePeer{probe: 404}, "/exempt", "/exempt", 200},
		"too new":                   {fakePeer{level: tooNew, probe: 200}, "/write /read", "/probe /read", Status},
		"unavailable, and not told": {fakePeer{probe: 503}, "/write /write", "/probe /probe", 503},
	} {
		client := clientOf(&test.peer)
		for path := range strings.FieldsSeq(test.sent) {
			if got := statusOf(t, client, path); got != test.status {
				t.Errorf("%s: %s gets %d, want %d", name, path, got, test.status)
			}
		}
		if got := strings.Join(test.peer.requested, " "); got != test.arrived {
			t.Errorf("%s: the peer got %s, want %s", name, got, test.arrived)
		}
	}
}
