package logs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"

	"shoal/internal/logapi"
	"shoal/internal/rules/composepod"
	"shoal/runtime/logarchive"
)

// cluster has real archives behind HTTP servers on pipes, in a synctest bubble.
type cluster struct {
	t       *testing.T
	service *Service

	mu         sync.Mutex
	nodes      []Node
	archives   map[string]*logarchive.Archive
	handlers   map[string]http.Handler // nil is unreachable
	conns      map[string][]net.Conn
	namespaces []Namespace
	// allowed are "USER NAMESPACE POD".
	allowed []string
}

func newCluster(t *testing.T, nodes int) *cluster {
	c := &cluster{
		t: t, archives: map[string]*logarchive.Archive{}, handlers: map[string]http.Handler{}, conns: map[string][]net.Conn{},
		namespaces: []Namespace{{"shop", "uid-of-shop", true}, {"bank", "uid-of-bank", false}},
		allowed:    []string{"tenant shop ", "limited shop web-0"},
	}
	c.service = New(Config{Cluster: c, May: c.may, Dial: c.dial})
	for range nodes {
		c.addNode()
	}
	return c
}

func (c *cluster) change(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

func (c *cluster) addNode() {
	c.change(func() {
		name, dir := fmt.Sprintf("node-%02d", len(c.nodes)), c.t.TempDir()
		c.archives[name] = logarchive.Open(logarchive.Config{Dir: dir + "/archive", Live: dir, MaxFiles: 5, Log: slog.Default()})
		c.handlers[name] = c.archives[name]
		c.nodes = append(c.nodes, Node{Name: name})
	})
}

func (c *cluster) Nodes(context.Context) (nodes []Node, _ error) {
	c.change(func() { nodes = slices.Clone(c.nodes) })
	return nodes, nil
}

func (c *cluster) Namespaces(_ context.Context, name string) (list []Namespace, _ error) {
	c.change(func() { list = slices.Clone(c.namespaces) })
	return slices.DeleteFunc(list, func(n Namespace) bool { return name != "" && n.Name != name }), nil
}

func (c *cluster) Workloads(context.Context, string, func(schema.GroupResource) bool) ([]logapi.Target, error) {
	return []logapi.Target{{Kind: "Deployment", Name: "silent"}}, nil
}

func (c *cluster) may(_ context.Context, a authorizer.Attributes) (may bool) {
	name := a.GetUser().GetName()
	c.change(func() {
		may = slices.Contains(c.allowed, name+" "+a.GetNamespace()+" ") || slices.Contains(c.allowed, name+" "+a.GetNamespace()+" "+a.GetName())
	})
	return name == "admin" || may && a.GetResource() == "pods" && a.GetSubresource() == "log" && a.GetVerb() == "get"
}

// oneConn is a listener that ends after its connection.
type oneConn struct{ net.Conn }

func (l *oneConn) Accept() (conn net.Conn, err error) {
	conn = l.Conn
	l.Conn = nil
	if conn == nil {
		return nil, net.ErrClosed
	}
	return conn, nil
}
func (*oneConn) Close() error   { return nil }
func (*oneConn) Addr() net.Addr { return &net.TCPAddr{} }

func (c *cluster) dial(_ context.Context, node string) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	handler := c.handlers[node]
	if handler == nil {
		return nil, errors.New("connection refused")
	}
	near, far := net.Pipe()
	c.conns[node] = append(c.conns[node], far)
	go func() { _ = http.Serve(&oneConn{far}, handler) }()
	return near, nil
}

func (c *cluster) setHandler(node string, handler http.Handler) {
	c.change(func() {
		c.handlers[node] = handler
		for _, conn := range c.conns[node] {
			conn.Close()
		}
	})
}

// log writes a line of the pod web-N on a node, a millisecond after the last one.
func (c *cluster) log(node int, namespace, text string) {
	time.Sleep(time.Millisecond)
	archive, name := c.archives[fmt.Sprintf("node-%02d", node)], fmt.Sprint("web-", node)
	dir := fmt.Sprintf("%s_%s_%s%d", namespace, name, namespace, node)
	archive.Track(dir, logarchive.Pod{
		Namespace: namespace, NamespaceUID: "uid-of-" + namespace, Name: name, UID: fmt.Sprint(namespace, node),
		Labels: map[string]string{composepod.ServiceLabel: "webshop"},
	})
	archive.Start(dir, "main", 0)
	path := filepath.Join(archive.Live, dir, "main", "0.log")
	c.check(os.MkdirAll(filepath.Dir(path), 0o755))
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	c.check(err)
	_, err = fmt.Fprintf(f, "%s stdout F %s\n", time.Now().UTC().Format(time.RFC3339Nano), text)
	c.check(errors.Join(err, f.Close(), os.Chtimes(path, time.Now(), time.Now())))
}

func (c *cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// response is read after synctest.Wait, or after done.
type response struct {
	*httptest.ResponseRecorder
	cancel func()
	done   chan struct{}
}

func (c *cluster) start(who, namespace string, query logapi.Query) *response {
	body, err := json.Marshal(query)
	c.check(err)
	ctx, cancel := context.WithCancel(c.t.Context())
	ctx = request.WithUser(request.WithRequestInfo(ctx, &request.RequestInfo{Namespace: namespace}), &user.DefaultInfo{Name: who})
	r := &response{httptest.NewRecorder(), cancel, make(chan struct{})}
	go func() {
		defer close(r.done)
		c.service.ServeHTTP(r, httptest.NewRequestWithContext(ctx, http.MethodPost, logapi.Path(namespace), strings.NewReader(string(body))))
	}()
	return r
}

func (c *cluster) ask(who, namespace string, query logapi.Query) *response {
	r := c.start(who, namespace, query)
	<-r.done
	return r
}

func (r *response) records() (records []*logapi.Record) {
	for decoder := logapi.NewDecoder(strings.NewReader(r.Body.String())); ; {
		record, err := decoder.Next()
		if err != nil {
			return records
		}
		records = append(records, record)
	}
}

// String has the texts, the nodes that are not complete or are back, and the end.
func (r *response) String() string {
	if r.Code != http.StatusOK {
		return fmt.Sprint(r.Code, " ", r.Body)
	}
	var words []string
	following := false
	for _, record := range r.records() {
		switch {
		case record.Line != nil:
			words = append(words, record.Line.Text)
		case record.Exit != nil:
			words = append(words, fmt.Sprint("exit:", record.Exit.Code))
		case record.Trailer != nil && (following || record.Trailer.State != logapi.Complete):
			words = append(words, record.Trailer.Node+":"+string(record.Trailer.State))
		case record.Following != nil:
			following = true
		case record.End != nil:
			words = append(words, fmt.Sprint("end:", record.End.More, record.End.Error != ""))
		}
	}
	return strings.Join(words, " ")
}

func (c *cluster) want(r *response, want string) {
	c.t.Helper()
	synctest.Wait()
	if got := r.String(); got != want && (r.Code == http.StatusOK || !strings.Contains(got, want)) {
		c.t.Errorf("the response is\n%s\nwant\n%s", got, want)
	}
}

// scripted is a node that sends fixed records.
func scripted(records ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, strings.Join(records, "\n")) })
}

func TestFiftyNodesOfWhichSomeFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 50)
		var lines []string
		for i := range 135 {
			lines = append(lines, fmt.Sprint(i))
			c.log(i*7%45, "shop", lines[i])
		}
		c.log(3, "bank", "secret")
		c.want(c.ask("tenant", "shop", logapi.Query{}), strings.Join(lines, " ")+" end:false false")
		c.want(c.ask("tenant", "shop", logapi.Query{Tail: new(3)}), "132 133 134 end:true false")
		c.want(c.ask("tenant", "shop", logapi.Query{Tail: new(3), Grep: "^1.$"}), "17 18 19 end:true false")
		c.want(c.ask("admin", "", logapi.Query{Tail: new(2), TailEach: true}), "133 134 secret end:true false")

		const summary, complete = `{"summary":{}}`, `{"trailer":{"node":"node-00","state":"complete"}}`
		line := func(namespace, text string) string {
			return fmt.Sprintf(`{"line":{"time":"2100-01-01T00:00:00Z","node":"node-00","namespace":%q,"text":%q}}`, namespace, text)
		}
		c.setHandler("node-45", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		}))
		c.setHandler("node-46", scripted(summary, summary, line("shop", "half")))
		c.setHandler("node-47", scripted(summary, summary, line("bank", "forged"), `{"end":{}}`, line("shop", "own"), complete))
		c.setHandler("node-48", http.NotFoundHandler())
		c.setHandler("node-49", nil)
		c.nodes[47].Guest = true
		const missing = "node-45:unreachable node-46:cut node-48:cut node-49:unreachable"
		began := time.Now()
		r := c.ask("admin", "", logapi.Query{Grep: "^13"})
		c.want(r, "13 130 131 132 133 134 half own "+missing+" end:false false")
		if took := time.Since(began); took > logapi.Silence+time.Second {
			t.Errorf("the query took %s", took)
		}
		own := func(r *logapi.Record) bool { return r.Line != nil && r.Line.Text == "own" && r.Line.Node == "node-47" }
		if !slices.ContainsFunc(r.records(), own) {
			t.Error("a guest's line has another node's name")
		}
		// A missing node may know the name.
		c.want(c.ask("admin", "bank", logapi.Query{Targets: []logapi.Target{{Name: "nobody"}}}), missing+" end:false false")
	})
}

func TestGuestsAreAskedOnlyAboutTheirNamespaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.nodes[1].Guest = true
		c.log(0, "shop", "true")
		var asked []string
		c.setHandler("node-01", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			query, _ := logapi.ReadQuery(r.Body)
			asked = append(asked, fmt.Sprint(*query.Scope))
			scripted(`{"summary":{}}`, `{"summary":{"counts":{"":1000}}}`, `{"trailer":{"state":"complete"}}`).ServeHTTP(w, r)
		}))
		c.want(c.ask("admin", "bank", logapi.Query{}), "end:false false")
		c.want(c.ask("admin", "", logapi.Query{Tail: new(1)}), "node-01:cut end:true false") // its count has displaced a line
		if want := []string{"{false map[shop:] []}"}; !slices.Equal(asked, want) {
			t.Errorf("the guest was asked about %q, want %q", asked, want)
		}
	})
}

func TestAuthorizationAndBadInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.log(0, "shop", "zero")
		c.log(1, "shop", "one")
		c.log(1, "bank", "secret")
		named := func(names ...string) (q logapi.Query) {
			for _, name := range names {
				q.Targets = append(q.Targets, logapi.Target{Name: name})
			}
			return q
		}
		for _, row := range []struct {
			who, namespace string
			query          logapi.Query
			want           string
		}{
			{"tenant", "bank", logapi.Query{}, `"code":403`},
			{"tenant", "", logapi.Query{}, `"code":403`},
			{"tenant", "shop", logapi.Query{Scope: &logapi.Scope{All: true}}, "zero one end:false false"},
			{"limited", "shop", named("web-0"), "zero end:false false"},
			{"limited", "shop", named("web-0", "web-1"), `"code":403`},
			{"limited", "shop", named("webshop"), `"code":403`},
			{"limited", "shop", logapi.Query{}, `"code":403`},
			{"tenant", "shop", named("webshp"), `did you mean \"webshop\"?`},
			{"tenant", "shop", named("silent"), "end:false false"},
			{"tenant", "shop", named("../bank"), "is not a valid name"},
			{"admin", "shpo", logapi.Query{}, "end:false true"},
			{"admin", "..", logapi.Query{}, "is not a valid name"},
			{"tenant", "shop", logapi.Query{Container: ".."}, "is not a valid container name"},
			{"tenant", "shop", logapi.Query{Grep: "("}, "missing closing )"},
			{"tenant", "shop", logapi.Query{Grep: strings.Repeat("a", 1025)}, "the limit is 1024"},
			{"tenant", "shop", logapi.Query{Grep: strings.Repeat(`\pL{900}`, 20)}, "too large"},
			{"tenant", "shop", logapi.Query{Follow: true, Cursor: &logapi.Cursor{}}, "the cursor is incomplete"},
		} {
			c.want(c.ask(row.who, row.namespace, row.query), row.want)
		}
		c.namespaces[0].UID = "re-created"
		c.want(c.ask("tenant", "shop", logapi.Query{}), "end:false false")
		c.want(c.ask("tenant", "shop", named("webshp")), `no node has its logs"`)
		c.want(c.ask("admin", "shop", logapi.Query{}), "zero one end:false false")
		c.namespaces = nil
		c.want(c.ask("admin", "shop", logapi.Query{}), "zero one end:false false")
	})
}

func TestLastFailureIsOfOneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for _, node := range []int{0, 2, 1} {
			c.log(node, "shop", fmt.Sprint("crash-", node))
			dir := fmt.Sprintf("shop_web-%d_shop%[1]d", node)
			c.archives[fmt.Sprint("node-0", node)].Exited(dir, "main", 0, logarchive.Exit{Time: time.Now(), Code: 10 + node})
		}
		c.want(c.ask("tenant", "shop", logapi.Query{LastFailure: true, Tail: new(15)}), "crash-1 exit:11 end:false false")
	})
}

// https://github.com/stern/stern/issues/229
func TestFollowAcrossLostNodesAndPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		settle := func() { time.Sleep(3 * reviewEvery) }
		c.log(2, "shop", "before-on-lost")
		c.log(0, "shop", "a")
		c.log(1, "shop", "b")
		c.setHandler("node-02", nil)
		query := logapi.Query{Follow: true, Tail: new(1)}
		first := c.start("tenant", "shop", query)
		time.Sleep(time.Minute) // heartbeats keep quiet nodes connected
		c.log(0, "shop", "c")
		settle()
		c.setHandler("node-00", nil)
		c.log(0, "shop", "d")
		c.log(2, "shop", "e")
		for _, node := range []string{"node-00", "node-02"} {
			settle()
			c.setHandler(node, c.archives[node])
		}
		settle()
		c.addNode()
		c.log(3, "shop", "f")
		settle()
		first.cancel()
		<-first.done
		c.want(first, "b node-02:unreachable c node-00:cut node-00:complete d node-02:complete e node-03:complete f")

		c.log(1, "shop", "g")
		query.Cursor = new(logapi.Cursor)
		for _, record := range first.records() {
			query.Cursor.Advance(record)
		}
		second := c.start("tenant", "shop", query)
		settle()
		c.change(func() { c.allowed = nil })
		<-second.done
		c.want(second, "g end:false true")
	})
}

func TestOpenQueriesPerUserAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		for range maxPerUser {
			defer c.start("tenant", "shop", logapi.Query{Follow: true}).cancel()
		}
		synctest.Wait()
		c.want(c.ask("tenant", "shop", logapi.Query{}), `"code":429`)
		c.want(c.ask("admin", "shop", logapi.Query{}), "end:false false")
	})
}
