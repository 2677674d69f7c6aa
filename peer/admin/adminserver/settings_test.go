package adminserver

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/diagnose"
	"shoal/peer/health/alerts"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/setting"
	"shoal/placement/replvol"
)

// TestSettingsBehaveAsReleased replays a transcript that was recorded with version 0.5. Each request is followed by the response, and by what the
// request changed in the list of settings, in the meta shard's records and in API objects. Settings that 0.5 lacks are ignored.
// Renamed settings have today's names, and unset ones today's defaults.
func TestSettingsBehaveAsReleased(t *testing.T) {
	transcript := string(must(os.ReadFile("testdata/settings-0.5.txt"))(t))
	s := newSettingsSession(t)
	s.released = func(name string) bool { return strings.Contains(transcript, "\nsetting "+name+" = ") }
	for _, step := range strings.Split(transcript, "\n> ")[1:] {
		request, want, _ := strings.Cut(step, "\n")
		if got := s.run(request); got != strings.TrimSpace(want) {
			t.Errorf("> %s\n%s\nwant:\n%s", request, got, want)
		}
	}
}

// TestSettingDefaultsAreDocumented also fails for a custom setting without a handler.
func TestSettingDefaultsAreDocumented(t *testing.T) {
	s := newSettingsSession(t)
	s.serve()
	for _, listed := range must(s.peer.Settings().List(t.Context()))(t) {
		// The number of shards is chosen when the store is initialized, here by the test.
		if entry := setting.Find(listed.Name); entry != setting.DataShards && listed.Value != entry.Default {
			t.Errorf("%s is %q on a new cluster, but the manual says %q", listed.Name, listed.Value, entry.Default)
		}
	}
}

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// settingsSession is a peer with a real store, and with API objects in a fake client.
type settingsSession struct {
	t        *testing.T
	peer     *Peer
	client   kubernetes.Interface
	released func(name string) bool
	// variables stand in the transcript for the values that differ between runs.
	variables map[string]string
	state     []string
}

func newSettingsSession(t *testing.T) *settingsSession {
	cluster := must(pki.Found(time.Now(), netip.MustParsePrefix("10.42.0.0/16"), netip.MustParsePrefix("10.43.0.0/16")))(t)
	self := must(must(pki.Prepare(t.TempDir()))(t).Found(time.Now(), cluster, "a", []netip.Addr{netip.MustParseAddr("127.0.0.1")}))(t)
	packets := must(net.ListenPacket("udp4", "127.0.0.1:0"))(t)
	gossip := membership.Config{
		PeerID: self.ID, Name: self.Name, Advertise: packets.LocalAddr().(*net.UDPAddr).AddrPort(), Packets: packets,
		Streams: must(net.Listen("tcp4", "127.0.0.1:0"))(t), Keys: [][]byte{make([]byte, 32)}, Logger: slog.New(slog.DiscardHandler),
		DialStream: func(context.Context, netip.AddrPort) (net.Conn, error) { return nil, net.ErrClosed },
	}
	gossip.Tags.Level = protocol.Current
	gossip.Tags.API.Address = "192.0.2.9"
	gossip.Tags.API.Holds = true
	members := must(membership.Open(gossip))(t)
	t.Cleanup(func() { _ = members.Shutdown() })
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(receiver.Close)
	host := consensustest.NewHost(t, 1)
	ca := strconv.Quote(string(cluster.CAPEM()))
	return &settingsSession{
		t: t,
		peer: &Peer{
			Self: self, Host: host, Members: members, Endpoint: netip.MustParseAddrPort("127.0.0.1:6443"),
			Records: records.New(host, func() time.Time { return time.Unix(1e9, 0).UTC() }),
			Witness: true, // a witness does not wait for its node to apply the API endpoint
		},
		client:    fake.NewClientset(&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "replicated"}, Provisioner: replvol.Driver}),
		variables: map[string]string{"$RECEIVER": receiver.Listener.Addr().String(), "$DIR": t.TempDir(), "$CA": strings.Trim(ca, `"`)},
	}
}

// freeAddresses is an edge that accepts every API address.
type freeAddresses struct{}

func (freeAddresses) Sites() []alerts.Site                                    { return nil }
func (freeAddresses) Served() *diagnose.Served                                { return nil }
func (freeAddresses) CheckAPIAddress(context.Context, netip.Addr, bool) error { return nil }

func (s *settingsSession) serve() {
	s.peer.Serve(&Serving{Client: s.client, Edge: freeAddresses{}, Backups: s.peer.Backups().NewScheduler(s.client, nil, nil)})
}

func (s *settingsSession) call(method, body string) string {
	response := httptest.NewRecorder()
	handler := adminapi.Remote(adminapi.Calls{Settings: s.peer.Settings()}, func(*http.Request) bool { return true })
	handler.ServeHTTP(response, httptest.NewRequestWithContext(s.t.Context(), method, "/shoal-admin/v1/settings", strings.NewReader(body)))
	return response.Body.String()
}

// run executes "list", "serve" or `NAME "VALUE"`, and returns that step's part of the transcript.
func (s *settingsSession) run(request string) (out string) {
	for variable, value := range s.variables {
		request = strings.ReplaceAll(request, variable, value)
	}
	if name, value, isChange := strings.Cut(request, " "); isChange {
		out = s.call(http.MethodPost, fmt.Sprintf(`{"name":%q,"value":%s}`, name, value))
	} else if request == "serve" {
		s.serve()
	}
	before := s.state
	s.state = slices.Concat(s.settings(), s.records(), s.objects())
	for _, line := range s.state {
		if !slices.Contains(before, line) {
			out += line + "\n"
		}
	}
	for _, line := range before {
		key, _, _ := strings.Cut(line, " = ")
		if !slices.ContainsFunc(s.state, func(now string) bool { return strings.HasPrefix(now, key+" = ") }) {
			out += key + " is deleted\n"
		}
	}
	for variable, value := range s.variables {
		out = strings.ReplaceAll(out, value, variable)
	}
	return strings.TrimSpace(randomRequestID.ReplaceAllString(out, `"asked":"…"`))
}

var randomRequestID = regexp.MustCompile(`"asked":"\w+"`)

func (s *settingsSession) settings() (lines []string) {
	var list []map[string]string
	if err := json.Unmarshal([]byte(s.call(http.MethodGet, "")), &list); err != nil {
		s.t.Fatal(err)
	}
	for _, listed := range list {
		if s.released(listed["name"]) {
			lines = append(lines, "setting "+listed["name"]+" = "+listed["value"])
		}
	}
	return lines
}

var consensusKeys = regexp.MustCompile(`^/shoal/(shards|namespaces|founding)`)

func (s *settingsSession) records() (lines []string) {
	list := must(s.peer.Host.List(s.t.Context(), consensus.MetaShard, consensus.ListOptions{Prefix: "/shoal/"}, consensus.Linearizable))(s.t)
	for _, kv := range list.KVs {
		if !consensusKeys.MatchString(kv.Key) {
			lines = append(lines, fmt.Sprintf("record %s = %s", kv.Key, kv.Value))
		}
	}
	return lines
}

func (s *settingsSession) objects() (lines []string) {
	all := metav1.ListOptions{}
	for _, o := range must(s.client.StorageV1().StorageClasses().List(s.t.Context(), all))(s.t).Items {
		lines = append(lines, fmt.Sprintf("class %s = %s %v", o.Name, o.Provisioner, o.Labels))
	}
	for _, o := range must(s.client.CoreV1().Secrets("").List(s.t.Context(), all))(s.t).Items {
		lines = append(lines, fmt.Sprintf("secret %s/%s = %s", o.Namespace, o.Name, o.Data))
	}
	for _, o := range must(s.client.NetworkingV1().Ingresses("").List(s.t.Context(), all))(s.t).Items {
		lines = append(lines, fmt.Sprintf("ingress %s/%s = %v %s", o.Namespace, o.Name, o.Annotations, must(json.Marshal(o.Spec))(s.t)))
	}
	slices.Sort(lines)
	return lines
}
