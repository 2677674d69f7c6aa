package permissions

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/internal/diskspace"
	"shoal/internal/netreport"
	"shoal/mesh/gateway/traffic"
	"shoal/mesh/membership"
	"shoal/peer/api"
	"shoal/peer/api/apitest"
	"shoal/peer/api/storage"
	"shoal/peer/apps/logs"
	"shoal/peer/apps/release"
	"shoal/peer/console"
	"shoal/peer/diagnose"
	"shoal/peer/health/alerts"
	"shoal/peer/registry"
	"shoal/peer/registry/blobs"
	"shoal/peer/registry/catalog"
	"shoal/peer/registry/replicas"
	"shoal/peer/state/history"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/stats"
)

// The tests run the real API server, store, history, console, release service and registry. Only what reports about hosts is a stand-in.
var (
	cluster *apitest.Cluster
	admin   kubernetes.Interface
	past    *history.Reader
)

func TestMain(m *testing.M) {
	apitest.Main(m, func(config *api.Config) {
		archive := &history.Archive{Dir: config.AuditLog + ".history", Replicas: config.Host, Log: config.Logger}
		archive.SetLimits(history.Limits{Age: time.Hour, Bytes: 1 << 30})
		past = &history.Reader{Host: config.Host, Archive: archive, Members: hosts{}}
		config.History = past
		config.Nodes = hosts{}
	}, func(c *apitest.Cluster, client kubernetes.Interface) {
		cluster = c
		admin = client
		past.Archive.Keep()
	})
}

type disks struct{}

func (disks) Report(context.Context, []string) ([]diskspace.Report, error) {
	return []diskspace.Report{{}}, nil
}

func (disks) Prune(context.Context, []string, diskspace.PruneRequest) ([]diskspace.Pruned, error) {
	return nil, nil
}

func freeSpace(int64) error { return nil }

// hosts is a cluster without running nodes.
type hosts struct{}

func (hosts) Alive() []string                                         { return nil }
func (hosts) Renewals(context.Context) (map[string]time.Time, error)  { return nil, nil }
func (hosts) Usage(context.Context, []string) map[string]stats.Use    { return nil }
func (hosts) Stale() *diagnose.Stale                                  { return nil }
func (hosts) Observe() diagnose.Observed                              { return diagnose.Observed{} }
func (hosts) Quorum() []alerts.Condition                              { return nil }
func (hosts) Silences(context.Context) []alerts.Silence               { return nil }
func (hosts) PageHost(context.Context) (string, error)                { return "", nil }
func (hosts) OIDCSettings(context.Context) (map[string][]byte, error) { return nil, nil }
func (hosts) Status(context.Context) (*adminapi.Status, error)        { return &adminapi.Status{}, nil }
func (hosts) Diagnose(context.Context) (*adminapi.Status, error)      { return &adminapi.Status{}, nil }
func (hosts) List(context.Context) ([]adminapi.Setting, error)        { return nil, nil }
func (hosts) Set(context.Context, string, string, func(string)) error { return nil }

func (hosts) Explain(context.Context, string, string) (*adminapi.Placement, error) {
	return &adminapi.Placement{}, nil
}

func (hosts) Day(context.Context, string, []string) (stats.Curve, error) { return stats.Curve{}, nil }

func (hosts) GatewayFailures(context.Context, string) ([]traffic.Failure, error)    { return nil, nil }
func (hosts) GatewayErrors(context.Context, string) ([]traffic.ServerErrors, error) { return nil, nil }
func (hosts) GatewayRequests(context.Context, string, []string) ([]traffic.Minute, error) {
	return nil, nil
}
func (hosts) RoundTrip(context.Context, string, string) (time.Duration, error)    { return 0, nil }
func (hosts) Listeners(context.Context, string, string) ([]netip.AddrPort, error) { return nil, nil }

func (hosts) VolumeUsage(context.Context, string, []string) (map[string]int64, error) {
	return nil, nil
}

func (hosts) DialKubelet(context.Context, string) (net.Conn, error) {
	return nil, errors.New("no node runs")
}

// backups fails a call that has a deadline: a backup takes as long as its data does.
type backups struct{}

func (backups) List(context.Context) (*adminapi.BackupStatus, error) {
	return &adminapi.BackupStatus{}, nil
}
func (backups) Make(ctx context.Context, _ func(string)) error         { return withoutDeadline(ctx) }
func (backups) Write(ctx context.Context, _ string, _ io.Writer) error { return withoutDeadline(ctx) }

func (backups) Run(ctx context.Context, _ adminapi.BackupJob, _ func(string)) error {
	return withoutDeadline(ctx)
}

// volumes is like backups.
type volumes struct{ adminapi.VolumeCalls }

func (volumes) Accept(context.Context, string, string, bool, func(string)) error  { return nil }
func (volumes) Delete(context.Context, string, func(string)) error                { return nil }
func (volumes) SetPassphrase(context.Context, string, []byte, func(string)) error { return nil }
func (volumes) Scrub(ctx context.Context, _ string, _ func(string)) error {
	return withoutDeadline(ctx)
}

func (volumes) List(context.Context) ([]adminapi.Volume, error)         { return nil, nil }
func (volumes) ListLocal(context.Context) ([]adminapi.Volume, error)    { return nil, nil }
func (volumes) Export(ctx context.Context, _ string, _ io.Writer) error { return withoutDeadline(ctx) }
func (volumes) Reset(context.Context, string, bool, func(string)) error { return nil }

func (volumes) Migrate(context.Context, adminapi.VolumeMigration, func(string)) error { return nil }

func (volumes) Import(ctx context.Context, _ adminapi.VolumeImport, tarball io.Reader, _ func(string)) error {
	_, err := io.Copy(io.Discard, tarball)
	return errors.Join(err, withoutDeadline(ctx))
}

// nodeChecks is like backups.
type nodeChecks struct{}

func (nodeChecks) Network(ctx context.Context, _ []string) ([]netreport.Node, error) {
	return nil, withoutDeadline(ctx)
}

func (nodeChecks) Pods(ctx context.Context, _ []string) ([]netreport.Node, error) {
	return nil, withoutDeadline(ctx)
}

func withoutDeadline(ctx context.Context) error {
	if _, limited := ctx.Deadline(); limited {
		return errors.New("the request has a deadline")
	}
	return nil
}

// kubeletPort is the path prefix that stands for the kubelet's port.
const kubeletPort = "/kubelet-port"

// serve mounts the handlers as package peer does, and returns their URL.
func serve(t *testing.T) string {
	server, log := cluster.Server, slog.Default()
	releases := must(release.New(release.Config{
		API: server, History: past, Now: time.Now, Log: log, Records: records.New(cluster.Host, time.Now),
	}))(t)
	ui := console.New(t.Context(), console.Config{
		Name: "here", Host: cluster.Host, Records: records.New(cluster.Host, time.Now), History: past, Rights: server, Access: server.Access(),
		Cluster: hosts{}, Nodes: hosts{}, Releases: releases, Manual: os.DirFS("../../docs"), Unseal: server.Unseal, Log: log,
		Admin: console.Admin{
			Settings:     hosts{}.List,
			Disks:        disks{}.Report,
			Volumes:      volumes{}.List,
			LocalVolumes: volumes{}.ListLocal,
			Backups:      func(context.Context) (*adminapi.BackupStatus, error) { return nil, nil },
			Keys:         func(context.Context) ([]adminapi.Key, error) { return nil, nil },
			Certificates: func() []adminapi.Certificate { return nil },
		},
	})
	server.ServeAnswers(ui)
	calls := adminapi.Calls{State: hosts{}, Diagnosis: hosts{}, Settings: hosts{}, Backups: backups{}, VolumeData: volumes{}, Disks: disks{}}
	calls.BackupJobs = backups{}
	calls.Checks = nodeChecks{}
	calls.Volumes = volumes{}
	calls.Placements = hosts{}
	server.ServeAdmin(adminapi.RemotePath, adminapi.Remote(calls, server.IsAdministrator), adminapi.LongRunning)
	server.ServeReleases(releases)
	server.ServeLogs(logs.New(logs.Config{May: server.May, Dial: hosts{}.DialKubelet, Cluster: logs.Store{
		Host: cluster.Host, Records: records.New(cluster.Host, time.Now), Client: admin, Peer: func(string) (guest, down bool) { return true, true },
	}}))

	images := must(catalog.New(catalog.Reader{Host: cluster.Host, Directory: storage.NewDirectory(cluster.Host)}, server.Loopback()))(t)
	members := registry.Hosts{Members: func() []membership.Member {
		return []membership.Member{{PeerID: "a", Status: membership.Alive, Tags: membership.Tags{Registry: true}}}
	}}
	stored := &replicas.Set{Self: "a", Store: must(blobs.Open(t.TempDir(), freeSpace, time.Now))(t), Hosts: members}
	distribution := registry.New(registry.Config{Catalog: images, Access: server.Access().Registry(), Replicas: stored, Hosts: members, Log: log})

	mux := http.NewServeMux()
	mux.Handle("/", distribution.Before(ui.Before(server.Handler())))
	kubelet := server.GuardKubelet("here", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	mux.Handle(kubeletPort+"/", http.StripPrefix(kubeletPort, kubelet))
	port := httptest.NewUnstartedServer(mux)
	port.TLS = &tls.Config{ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: cluster.Identity.CAPool()}
	port.EnableHTTP2 = true
	port.StartTLS()
	t.Cleanup(port.Close)
	return port.URL
}

// send returns the status and the body of a response.
func send(t *testing.T, as *rest.Config, method, url, body string) (int, string) {
	t.Helper()
	request := must(http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body)))(t)
	response := must(must(rest.HTTPClientFor(as))(t).Do(request))(t)
	defer response.Body.Close()
	return response.StatusCode, string(must(io.ReadAll(response.Body))(t))
}

func awaitStatus(t *testing.T, as *rest.Config, url string, want int) {
	t.Helper()
	apitest.Eventually(t, func() error {
		if status, body := send(t, as, http.MethodGet, url, ""); status != want {
			return fmt.Errorf("%s: %d, want %d: %s", url, status, want, body)
		}
		return nil
	})
}

// createNamespace opts the namespace in to guests.
func createNamespace(t *testing.T, name string) {
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"shoal.io/guests": "true"}}}
	must(admin.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{}))(t)
	cluster.Account(t, name)
}

// createApp creates the ConfigMap and the pod "db", which both contain the text.
func createApp(t *testing.T, namespace, node, text string) {
	meta := metav1.ObjectMeta{Name: "db", Labels: map[string]string{"text": text}}
	must(admin.CoreV1().ConfigMaps(namespace).Create(t.Context(), &corev1.ConfigMap{ObjectMeta: meta}, metav1.CreateOptions{}))(t)
	config := &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "db"}}
	must(admin.CoreV1().Pods(namespace).Create(t.Context(), &corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{
		NodeName: node, Containers: []corev1.Container{{Name: "db", Image: text, EnvFrom: []corev1.EnvFromSource{{ConfigMapRef: config}}}},
	}}, metav1.CreateOptions{}))(t)
}

// pointInTime returns a value of the parameter at that lies after all writes so far, and before all later ones.
func pointInTime() string {
	time.Sleep(20 * time.Millisecond)       // wall time: revisions follow the clock
	defer time.Sleep(20 * time.Millisecond) // wall time: likewise
	return time.Now().UTC().Format(time.RFC3339Nano)
}

func must[T any](value T, err error) func(testing.TB) T { return apitest.Must(value, err) }
