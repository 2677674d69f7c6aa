package logs

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	kubectllogs "k8s.io/kubectl/pkg/cmd/logs"

	"shoal/cli/client/compose"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/logapi"
	"shoal/internal/rules/protocol"
)

// run executes `peer logs` against a server that has the pod default/live, and reports which path served it.
func run(t *testing.T, args string, search func(w http.ResponseWriter, namespace string, q *logapi.Query)) (out, notes string, err error) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch path := r.URL.Path; {
		case strings.HasPrefix(path, logapi.Prefix):
			q, err := logapi.ReadQuery(r.Body)
			if err != nil {
				t.Errorf("an invalid query was sent: %v", err)
			}
			search(w, strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(path, logapi.Prefix), "namespaces/"), logapi.Resource), q)
		case strings.HasSuffix(path, "/default/pods/live"), strings.HasSuffix(path, "/deployments/live"), strings.HasSuffix(path, "/jobs/live"),
			strings.HasSuffix(path, "/pods"), r.URL.Query().Has("clusterName"):
			fmt.Fprint(w, "{}")
		case path == "/version" && strings.Contains(args, "old-peer"):
			fmt.Fprint(w, `{"gitVersion": "v1.37.2"}`)
		case strings.HasSuffix(path, "/jobs/failed"):
			fmt.Fprint(w, `{"status": {"conditions": [{"type": "Failed", "status": "True"}]}, "spec": {"selector": {"matchLabels": {"a": "b"}}}}`)
		default:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}`)
		}
	}))
	defer server.Close()
	var stdout, stderr strings.Builder
	flags := genericclioptions.NewConfigFlags(true)
	root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	flags.AddFlags(root.PersistentFlags())
	verb := kubectllogs.NewCmdLogs(nil, genericiooptions.IOStreams{})
	verb.Run = func(*cobra.Command, []string) { stdout.WriteString("kubectl") }
	root.AddCommand(verb)
	Extend(root, flags)
	root.SetOut(&stdout)
	root.SetErr(&stderr)
	root.SetArgs(append([]string{"logs", "--kubeconfig", os.DevNull, "--server", server.URL}, strings.Fields(args)...))
	err = root.ExecuteContext(t.Context())
	return stdout.String(), stderr.String(), err
}

func TestComposeServiceNames(t *testing.T) {
	for _, name := range []string{"web", "3proxy", "3_Proxy", "my.db", "My_DB", strings.Repeat("long", 14)} {
		var targets []logapi.Target
		_, _, err := run(t, "-n shop "+name, func(w http.ResponseWriter, _ string, q *logapi.Query) {
			targets = q.Targets
			fmt.Fprintln(w, `{"end": {}}`)
		})
		if err != nil || len(targets) != 1 || !targets[0].IsService(compose.ServiceName(name)) {
			t.Fatalf("peer logs %s searches %#v, %v", name, targets, err)
		}
		if name == "3proxy" && targets[0].Name != name {
			t.Errorf("the search misses a workload named %s: %#v", name, targets)
		}
	}
}

func TestDispatch(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("compose.yaml", []byte("name: shop\nservices: {web: {image: nginx}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"live": "kubectl", "live main": "kubectl", "-f live --since 1h --tail 5 --timestamps": "kubectl", "deploy/live": "kubectl",
		"job/live": "kubectl", "-l app=web": "kubectl", "svc/web": "kubectl", "gone --previous": "kubectl",

		"":                       "shop/ [] 1000",
		"web":                    "shop/ [web] 1000",
		"web My_DB":              "shop/ [web my-db] 1000",
		"-n bank live":           "bank/ [live] 1000",
		"live --all":             "shop/ [live] 1000",
		"live --tail all":        "shop/ [live] all",
		"-A --grep x --since 2h": " [] all",
		"job/failed --tail 5":    "shop/ [job/failed] 5",
		"cj/report":              "shop/ [cronjob/report] 1000",
		"live --since 2001-01-01 --until 2001-01-02": "shop/ [live] all",

		"--grep (":                    "missing closing )",
		"--since 1h --until 2h":       "--until is before --since",
		"-f --until 1h":               "cannot be combined with --follow",
		"live --since soon":           "is not a time",
		"live --tail many":            "use a number of lines, or all",
		"--tail -2":                   "use 0 to 100000 lines",
		"pod/.. --all":                "is not a valid name",
		"..":                          "is not a valid name",
		"-n .. --all":                 "is not a valid name",
		"-o yaml":                     "use text or json",
		"live --grep x --previous":    "applies to one existing pod",
		"svc/web --grep x":            "name a pod or a workload",
		"--since 1h --since-time now": "only one of",
	} {
		var searched string
		out, _, err := run(t, args, func(w http.ResponseWriter, namespace string, q *logapi.Query) {
			searched = fmt.Sprint(namespace, " ", q.Targets, " all")
			if q.Tail != nil {
				searched = fmt.Sprint(namespace, " ", q.Targets, " ", *q.Tail)
			}
			fmt.Fprintln(w, `{"end": {}}`)
		})
		if err == nil && out+searched != want || err != nil && (searched != "" || !strings.Contains(err.Error(), want)) {
			t.Errorf("peer logs %s: %q, %v; want %q", args, out+searched, err, want)
		}
	}
}

func TestSearchRefusesAnOldPeer(t *testing.T) {
	out, _, err := run(t, "-n shop --grep old-peer", func(w http.ResponseWriter, _ string, _ *logapi.Query) {
		fmt.Fprintln(w, `{"line": {`+source+`"text": "old-peer"}}`+"\n"+`{"end": {}}`)
	})
	if want := protocol.RefuseApart(protocol.Current, 0); fmt.Sprint(err) != want.Error() || out != "" {
		t.Errorf("got %q and %v, want %v", out, err, want)
	}
}

const source = `"time": "2026-01-02T03:04:05.678Z", "node": "a", "namespace": "shop", "pod": "db-0", "container": "db", `

func TestIncompleteResponsesFail(t *testing.T) {
	for response, want := range map[string]string{
		`{"trailer": {"node": "b", "state": "unreachable", "reason": "timeout"}}`: "Node b is unreachable",
		`{"trailer": {"node": "b", "state": "cut", "reason": "\u001b[2J"}}`:       `node b are incomplete: \x1b[2J`,
		`{"gap": {` + source + `"reason": "a log file is damaged"}}`:              "Lines of db-0/db on node a may be missing: a log file is damaged",
		`{"line": {`: "the connection to the peer was lost",
	} {
		_, notes, err := run(t, "--grep panic", func(w http.ResponseWriter, _ string, _ *logapi.Query) {
			fmt.Fprintln(w, response+"\n"+`{"end": {}}`)
		})
		if err == nil || !strings.Contains(notes+err.Error(), want) || strings.Contains(notes, "No log lines") {
			t.Errorf("%s: %q, %v; want %q", response, notes, err, want)
		}
	}
}

func TestMissingNodeThatDoesNotMatter(t *testing.T) {
	const line = `{"line": {` + source + `"text": "ready"}}` + "\n"
	for _, test := range []struct {
		lines, matters string
		want           error
	}{{line, "a", nil}, {line, "b", ErrIncomplete}, {"", "a", ErrIncomplete}} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintln(w, test.lines+`{"trailer": {"node": "b", "state": "unreachable"}}`+"\n"+`{"end": {}}`)
		}))
		var notes strings.Builder
		options := Options{Namespace: "shop", Matters: func(node string) bool { return node == test.matters }}
		err := Print(t.Context(), &connect.Cluster{Host: server.URL, HTTP: server.Client()}, options, stdio.Streams{Out: io.Discard, Err: &notes})
		server.Close()
		if !errors.Is(err, test.want) || !strings.Contains(notes.String(), "Node b is unreachable") {
			t.Errorf("%+v: %v, with the notes %q", test, err, &notes)
		}
	}
}

func TestNotes(t *testing.T) {
	begins := time.Now().Add(-time.Hour).Format(time.RFC3339)
	respond := func(more bool) func(http.ResponseWriter, string, *logapi.Query) {
		return func(w http.ResponseWriter, _ string, _ *logapi.Query) {
			fmt.Fprintf(w, `{"line": {%[1]s"uid": "1", "text": "old"}}
				{"exit": {%[1]s"uid": "1", "code": 137, "reason": "OOMKilled"}}
				{"line": {%[1]s"uid": "2", "text": "new", "truncated": true}}
				{"trailer": {"node": "a", "state": "complete", "begins": %[2]q}}
				{"end": {"more": %[3]v}}`, source, begins, more)
		}
	}
	out, notes, err := run(t, "--timestamps=false", respond(true))
	wantNotes := "db-0/db exited with code 137 (OOMKilled)\nPod db-0 was re-created on node a, with UID 2.\nThese are the last 1000 lines."
	if err != nil || out != "db-0/db | old\ndb-0/db | new [truncated at 1 MiB]\n" || !strings.HasPrefix(notes, wantNotes) {
		t.Errorf("output %q, notes %q, %v", out, notes, err)
	}
	for since, want := range map[string]bool{"2h": true, "5m": false} {
		if _, notes, err := run(t, "--since "+since, respond(false)); err != nil || strings.Contains(notes, "The archive of node a begins") != want {
			t.Errorf("--since %s: notes %q, %v", since, notes, err)
		}
	}
}

func TestContainerNamesStandForTheirServices(t *testing.T) {
	dir := t.TempDir()
	const file = "{name: shop, services: {My_DB: {image: a, container_name: shop_pg}, web: {image: a}, proxy: {image: a, container_name: web}}}"
	if err := os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	for arg, want := range map[string]string{"shop_pg": "my-db", "shop-web-12": "web", "web": "", "shop-web": "", "other": ""} {
		query := logapi.Query{Targets: []logapi.Target{bareTarget(arg)}}
		nameContainers(t.Context(), dir, []string{arg}, query.Targets)
		if err := query.Validate(); err != nil || query.Targets[0].Service != want {
			t.Errorf("%s: %+v, %v; want the service %q", arg, query.Targets, err, want)
		}
	}
}

func TestLinesStayText(t *testing.T) {
	const raw = "\x1b]0;title\a \xff \u009b2J\u202e\r"
	line := new(logapi.Line)
	line.SetText([]byte(raw))
	for want, p := range map[string]func(*printer){
		raw + "\n": func(*printer) {},
		`\x1b]0;title\a \xff \u009b2J\u202e` + "\n":              func(p *printer) { p.terminal = true },
		`"text":"\u001b]0;title\u0007 ` + "\ufffd" + ` \u009b2J`: func(p *printer) { p.JSON = true },
	} {
		var out strings.Builder
		printer := newPrinter(Options{}, stdio.Streams{Out: &out})
		p(printer)
		if err := printer.line(line); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%q, %v; want %q", out.String(), err, want)
		}
	}
}

func TestLinesKeepTheirColors(t *testing.T) {
	const colored = "\x1b[1;31mERROR\x1b[39m \x1b[38:5:208m[Main]"
	for _, test := range []struct {
		text            string
		terminal, color bool
		want            string
	}{
		{colored, true, true, colored + "\x1b[0m"},
		{colored, true, false, "ERROR [Main]"},
		{colored, false, false, colored},
		{"plain", true, true, "plain"},
		{"\x1b[2K\x1b[>4;2m\x1b[?25l\u009b31m\x1b[31", true, true, `\x1b[2K\x1b[>4;2m\x1b[?25l\u009b31m\x1b[31`},
		{"\x1b\x1b[0m[2J", true, false, `\x1b[2J`}, // the removal of a color joins nothing into a sequence
	} {
		var out strings.Builder
		printer := newPrinter(Options{Color: test.color}, stdio.Streams{Out: &out})
		printer.terminal = test.terminal
		if err := printer.line(&logapi.Line{Text: test.text}); err != nil || out.String() != test.want+"\n" {
			t.Errorf("%q became %q, %v; want %q", test.text, out.String(), err, test.want)
		}
	}
}

func TestFollowResumesAtItsCursor(t *testing.T) {
	requests := 0
	out, _, err := run(t, "-f --prefix=false --timestamps=false", func(w http.ResponseWriter, _ string, q *logapi.Query) {
		switch requests++; requests {
		case 1:
			fmt.Fprintln(w, `{"checkpoint": {"node": "a"}}
				{"following": {"since": "2026-01-02T00:00:00Z"}}
				{"line": {`+source+`"uid": "1", "text": "first", "position": "here"}}`)
		case 2:
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			fmt.Fprintln(w, `{"line": {`+source+`"uid": "1", "text": "after `+q.Cursor.Nodes["a"].Positions["1/db/0"]+`"}}
				{"end": {"error": "forbidden"}}`)
		}
	})
	if out != "first\nafter here\n" || err == nil || err.Error() != "forbidden" {
		t.Errorf("output %q, %v", out, err)
	}
}
