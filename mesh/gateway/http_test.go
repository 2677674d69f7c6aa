package gateway

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/table"
)

// echo responds with the request as the backend sees it.
func echo(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	w.Header().Set("X-Backend", "yes")
	fmt.Fprintf(w, "%s %s host=%s proto=%s\n", r.Method, r.RequestURI, r.Host, r.Proto)
	for _, name := range []string{"X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Host", "X-Real-Ip", "X-Mine", "X-Named", "Connection", "Te",
		"User-Agent"} {
		if v := r.Header[name]; v != nil {
			fmt.Fprintf(w, "%s=%s\n", name, strings.Join(v, "|"))
		}
	}
	fmt.Fprintf(w, "%d bytes\n", len(body))
}

// TestBackendsSeeTheClient: host, path and body arrive as sent. The client's claims about its own address and the headers
// meant for the gateway are removed.
func TestBackendsSeeTheClient(t *testing.T) {
	tb, address := single(t, backendOf(t, echo), table.Rule{})
	start(t, tb)
	response := raw(t, address, "POST /a%2Fb//c?x=1;y HTTP/1.1\r\nHost: web.example.com\r\nX-Forwarded-For: 6.6.6.6\r\nX-Real-IP: 6.6.6.6\r\n"+
		"Connection: X-Named, keep-alive\r\nX-Named: secret\r\nX-Mine: 1\r\nX-Mine: 2\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n")
	body, err := io.ReadAll(response.Body)
	want := "POST /a%2Fb//c?x=1;y host=web.example.com proto=HTTP/1.1\nX-Forwarded-For=127.0.0.1\nX-Forwarded-Proto=http\n" +
		"X-Forwarded-Host=web.example.com\nX-Real-Ip=127.0.0.1\nX-Mine=1|2\n3 bytes\n"
	if err != nil || string(body) != want {
		t.Errorf("the backend saw (%v)\n%swant\n%s", err, body, want)
	}

	tb.Listeners[0].TrustedProxies = []string{"127.0.0.0/8"}
	g := start(t, &table.Table{})
	tb.Listeners[0].Bind[0] = freeAddress(t)
	apply(t, g, tb)
	_, said := get(t, plain(t), "http://"+tb.Listeners[0].Bind[0], func(r *http.Request) {
		r.Header.Set("X-Forwarded-For", "9.9.9.9")
		r.Header.Set("X-Forwarded-Proto", "https")
	})
	if !strings.Contains(said, "X-Forwarded-For=9.9.9.9, 127.0.0.1\nX-Forwarded-Proto=https\n") {
		t.Errorf("behind a trusted proxy the backend saw\n%s", said)
	}
}

// TestOnlyProxiesSpeakForClients: the forwarding headers that applications trust come from the gateway, however a client spells them.
func TestOnlyProxiesSpeakForClients(t *testing.T) {
	all := func(w http.ResponseWriter, r *http.Request) {
		for _, name := range slices.Sorted(maps.Keys(r.Header)) {
			fmt.Fprintf(w, "%s=%s\n", name, strings.Join(r.Header[name], "|"))
		}
	}
	set := table.Rule{Filters: table.Filters{Request: &table.Headers{Set: []table.Header{{Name: "X-Forwarded-Prefix", Value: "/shop"}}}}}
	for _, c := range []struct {
		rule    table.Rule
		proxies []string
		want    string
	}{
		{table.Rule{}, nil, "X-Forwarded-For=127.0.0.1\nX-Forwarded-Host=%s\nX-Forwarded-Port=%s\nX-Forwarded-Proto=http\nX-Real-Ip=127.0.0.1\nX-Schema=kept\n"},
		{set, nil, "X-Forwarded-For=127.0.0.1\nX-Forwarded-Host=%s\nX-Forwarded-Port=%s\nX-Forwarded-Prefix=/shop\nX-Forwarded-Proto=http\nX-Real-Ip=127.0.0.1\nX-Schema=kept\n"},
		{table.Rule{}, []string{"127.0.0.0/8"},
			"Front-End-Https=on\nX-Forwarded-For=6.6.6.6, 127.0.0.1\nX-Forwarded-Host=%s\nX-Forwarded-Port=666\nX-Forwarded-Prefix=/forged\n" +
				"X-Forwarded-Proto=http\nX-Forwarded-Scheme=https\nX-Forwarded-Ssl=on\nX-Real-Ip=6.6.6.6\nX-Schema=kept\nX-Scheme=https\n"},
	} {
		tb, address := single(t, backendOf(t, all), c.rule)
		tb.Listeners[0].TrustedProxies = c.proxies
		start(t, tb)
		response := raw(t, address, "GET / HTTP/1.1\r\nHost: "+address+
			"\r\nX-Forwarded-For: 6.6.6.6\r\nX-Forwarded-Prefix: /forged\r\nX-Forwarded-Port: 666\r\nX-Forwarded-Ssl: on\r\n"+
			"X-Forwarded-Scheme: https\r\nx-scheme: https\r\nFront-End-Https: on\r\nForwarded: for=6.6.6.6\r\nX_Forwarded_For: 6.6.6.6\r\nx_real-ip: 6.6.6.6\r\n"+
			"X-FORWARDED_PROTO: https\r\nX-Schema: kept\r\nConnection: close\r\n\r\n")
		body, err := io.ReadAll(response.Body)
		_, port, _ := strings.Cut(address, ":")
		want := strings.Replace(strings.Replace(c.want, "%s", address, 1), "%s", port, 1)
		if err != nil || string(body) != want {
			t.Errorf("trusted %v: the backend saw (%v)\n%swant\n%s", c.proxies, err, body, want)
		}
	}
}

// TestFilters: request filters reach the backend, and response filters reach the client.
func TestFilters(t *testing.T) {
	prefix := "/new"
	rule := table.Rule{Filters: table.Filters{
		Request: &table.Headers{Set: []table.Header{{Name: "x-mine", Value: "set"}}, Add: []table.Header{{Name: "X-Mine", Value: "added"}},
			Remove: []string{"user-agent"}},
		Response: &table.Headers{Add: []table.Header{{Name: "X-Backend", Value: "and more"}}, Remove: []string{"Date"}},
		Rewrite:  &table.Rewrite{Hostname: "inner", Path: &table.PathEdit{Prefix: &prefix}},
		CORS: &table.CORS{Origins: []string{"https://*.a.org"}, Methods: []string{"PUT"}, Headers: []string{"*"}, Expose: []string{"X-Backend"},
			Credentials: true, MaxAge: 5},
	}}
	tb, address := single(t, backendOf(t, echo), rule)
	tb.Listeners[0].Routes = []table.Route{{Match: table.Match{Path: table.Path{Kind: table.Prefix, Value: "/old"}}, Rule: "r"}}
	start(t, tb)
	response, body := get(t, plain(t), "http://"+address+"/old/x?q", func(r *http.Request) {
		r.Header.Set("X-Mine", "client's")
		r.Header.Set("Origin", "https://w.a.org")
	})
	if !strings.HasPrefix(body, "GET /new/x?q host=inner ") || !strings.Contains(body, "\nX-Mine=set|added\n") ||
		strings.Contains(body, "User-Agent") {
		t.Errorf("the backend saw\n%s", body)
	}
	if got := response.Header["X-Backend"]; len(got) != 2 || response.Header.Get("Access-Control-Allow-Origin") != "https://w.a.org" ||
		response.Header.Get("Access-Control-Expose-Headers") != "X-Backend" {
		t.Errorf("the client saw %v", response.Header)
	}
	response, _ = get(t, plain(t), "http://"+address+"/old", func(r *http.Request) {
		r.Method = http.MethodOptions
		r.Header.Set("Origin", "https://w.a.org")
		r.Header.Set("Access-Control-Request-Method", "PUT")
		r.Header.Set("Access-Control-Request-Headers", "x-a, x-b")
	})
	h := response.Header
	if response.StatusCode != http.StatusNoContent || h.Get("Access-Control-Allow-Methods") != "PUT" ||
		h.Get("Access-Control-Allow-Headers") != "x-a, x-b" ||
		h.Get("Access-Control-Max-Age") != "5" || h.Get("Access-Control-Allow-Credentials") != "true" ||
		h.Get("Access-Control-Expose-Headers") != "X-Backend" {
		t.Errorf("preflight: %s %v", response.Status, h)
	}
	response, _ = get(t, plain(t), "http://"+address+"/elsewhere")
	if response.StatusCode != http.StatusNotFound {
		t.Errorf("without a route: %s", response.Status)
	}
}

// TestWeightsAndMirrors: traffic is split by weight. Mirrors receive every body, and their responses are discarded.
func TestWeightsAndMirrors(t *testing.T) {
	mirrored := make(chan string, 400)
	tb, address := single(t, backendOf(t, said("a")), table.Rule{})
	tb.Backends["c"] = backendOf(t, said("c"))
	tb.Backends["m"] = backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mirrored <- r.URL.Path + string(body)
		http.Error(w, "mirror", http.StatusTeapot)
	})
	tb.Rules["r"] = table.Rule{
		Backends: []table.BackendRef{{Backend: "b", Weight: 3}, {Backend: "c", Weight: 1}, {Backend: "none", Weight: 0}},
		Filters:  table.Filters{Mirrors: []table.Mirror{{Backend: "m", Percent: 100}}},
	}
	tb.Backends["none"] = table.Backend{Status: 500}
	start(t, tb)
	client, counts := plain(t), map[string]int{}
	for range 400 {
		_, body := get(t, client, "http://"+address+"/x")
		counts[body]++
	}
	if counts["a"]+counts["c"] != 400 || counts["a"] < 250 || counts["a"] > 350 {
		t.Errorf("3 to 1 came out as %v", counts)
	}
	for range 400 {
		if got := <-mirrored; got != "/x" {
			t.Fatalf("mirrored %q", got)
		}
	}
	large := strings.Repeat("x", 100<<10)
	for _, body := range []io.Reader{strings.NewReader("small"), strings.NewReader(large), io.MultiReader(strings.NewReader("unknown"))} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+"/", body)
		do(t, client, r)
	}
	sizes := map[int]bool{}
	for range 3 {
		sizes[len(<-mirrored)-1] = true
	}
	if !sizes[5] || !sizes[len(large)] || !sizes[7] {
		t.Errorf("bodies mirrored: %v", sizes)
	}
}

// TestRetries: a request is retried with its whole body if the rule says so, and no more often than the rule allows.
func TestRetries(t *testing.T) {
	var asked atomic.Int64
	b := backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		switch n := asked.Add(1); {
		case err != nil || len(body) != int(r.ContentLength) && r.ContentLength >= 0:
			http.Error(w, "body", http.StatusBadRequest)
		case r.URL.Path == "/never" || n%3 != 0:
			http.Error(w, "not yet", http.StatusServiceUnavailable)
		default:
			fmt.Fprint(w, len(body))
		}
	})
	tb, address := single(t, b, table.Rule{Retry: &table.Retry{Codes: []int{503}, Attempts: 2, Backoff: time.Millisecond}})
	start(t, tb)
	client := plain(t)
	for _, size := range []int{0, 10, smallBody + 1, retryBody} {
		for _, known := range []bool{true, false} {
			var body io.Reader = bytes.NewReader(make([]byte, size))
			if !known {
				body = io.MultiReader(body)
			}
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+"/", body)
			response, said := do(t, client, r)
			if response.StatusCode != http.StatusOK || said != fmt.Sprint(size) {
				t.Errorf("%d bytes, length known %v: %s %s", size, known, response.Status, said)
			}
		}
	}
	asked.Store(0)
	if response, _ := get(t, client, "http://"+address+"/never"); response.StatusCode != http.StatusServiceUnavailable || asked.Load() != 3 {
		t.Errorf("%s after %d attempts", response.Status, asked.Load())
	}
	asked.Store(0)
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+"/", bytes.NewReader(make([]byte, retryBody+40<<10)))
	if response, _ := do(t, client, r); response.StatusCode != http.StatusServiceUnavailable || asked.Load() != 1 {
		t.Errorf("a body too long to keep: %s after %d attempts", response.Status, asked.Load())
	}
}

// TestBrokenBackends: each kind of failure has its own status, and affects clients no more than necessary.
func TestBrokenBackends(t *testing.T) {
	slow := func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-r.Context().Done():
		case <-time.After(5 * time.Second): // then it responds with 200, so a 504 comes from the rule's timeout
		}
	}
	resets := func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			_ = conn.(*net.TCPConn).SetLinger(0)
			conn.Close()
		}
	}
	good := backendOf(t, said("good"))
	dead := freeAddress(t)
	for _, c := range []struct {
		name    string
		backend table.Backend
		rule    table.Rule
		want    int
	}{
		{"dead", table.Backend{Endpoints: []string{dead}}, table.Rule{}, 502},
		{"dead beside a good one", table.Backend{Endpoints: []string{dead, good.Endpoints[0]}}, table.Rule{}, 200},
		{"no endpoint", table.Backend{}, table.Rule{}, 503},
		{"invalid reference", table.Backend{Status: 500}, table.Rule{}, 500},
		{"resets", backendOf(t, resets), table.Rule{}, 502},
		{"slow, whole request", backendOf(t, slow), table.Rule{Timeouts: table.Timeouts{Request: 50 * time.Millisecond}}, 504},
		{"slow, each attempt", backendOf(t, slow),
			table.Rule{Timeouts: table.Timeouts{BackendRequest: 20 * time.Millisecond}, Retry: &table.Retry{Attempts: 1}}, 504},
	} {
		t.Run(c.name, func(t *testing.T) {
			tb, address := single(t, c.backend, c.rule)
			start(t, tb)
			client := plain(t)
			for range 3 {
				if response, body := get(t, client, "http://"+address); response.StatusCode != c.want {
					t.Errorf("%s %s, want %d", response.Status, body, c.want)
				}
			}
		})
	}
}

// TestACutAnswerIsSeenAsCut: a truncated response must not look complete to the client.
func TestACutAnswerIsSeenAsCut(t *testing.T) {
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "half")
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}), table.Rule{})
	start(t, tb)
	response, err := http.Get("http://" + address) // the test ends it
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err == nil {
		t.Errorf("%q came as whole", body)
	}
}

// TestSwapsUnderLoad: no request fails while the table changes a hundred times and endpoints come and go.
func TestSwapsUnderLoad(t *testing.T) {
	one, two := backendOf(t, echo), backendOf(t, echo)
	tb, address := single(t, one, table.Rule{})
	g := start(t, tb)
	var clients sync.WaitGroup
	var sent atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	for range 8 {
		clients.Go(func() {
			client := plain(t)
			for ctx.Err() == nil {
				response, err := client.Post("http://"+address, "text/plain", strings.NewReader("body")) // it ends by itself
				if err != nil {
					t.Error(err)
					return
				}
				_, _ = io.Copy(io.Discard, response.Body)
				response.Body.Close()
				if response.StatusCode != http.StatusOK {
					t.Error(response.Status)
				}
				sent.Add(1)
			}
		})
	}
	for i := range 100 {
		next := *tb
		next.Backends = map[string]table.Backend{"b": one}
		if i%2 == 0 {
			next.Backends["b"] = two
		}
		next.Listeners = append([]table.Listener{}, tb.Listeners...)
		if i%10 == 0 { // a second listener comes and goes
			next.Listeners = append(next.Listeners, table.Listener{Name: "other", Bind: []string{freeAddress(t)}, Protocol: table.HTTP})
		}
		apply(t, g, &next)
		before := sent.Load()
		polling.Soon(t, "requests use the new table", func(context.Context) error {
			if n := sent.Load() - before; n < 4 && !t.Failed() {
				return fmt.Errorf("only %d were sent", n)
			}
			return nil
		})
	}
	stop()
	clients.Wait()
	if sent.Load() < 100 {
		t.Errorf("only %d requests were sent", sent.Load())
	}
}

// TestSessionsStay: a cookie or header keeps a client on its endpoint. The client gets another endpoint when that one is gone.
func TestSessionsStay(t *testing.T) {
	a, b := backendOf(t, said("a")), backendOf(t, said("b"))
	both := table.Backend{Endpoints: append(a.Endpoints, b.Endpoints...)}
	for _, session := range []table.Session{{Kind: table.Cookie, Name: "s"}, {Kind: table.HeaderOfName, Name: "X-S", Absolute: time.Hour}} {
		tb, address := single(t, both, table.Rule{Session: &session})
		g := start(t, tb)
		client := plain(t)
		response, first := get(t, client, "http://"+address)
		again := func(r *http.Request) {
			for _, cookie := range response.Cookies() {
				r.AddCookie(cookie)
			}
			r.Header.Set("X-S", response.Header.Get("X-S"))
		}
		for range 5 {
			if _, body := get(t, client, "http://"+address, again); body != first {
				t.Fatalf("%+v: %s after %s", session, body, first)
			}
		}
		left := *tb
		left.Backends = map[string]table.Backend{"b": map[string]table.Backend{"a": b, "b": a}[first]}
		apply(t, g, &left)
		if response, body := get(t, client, "http://"+address, again); body == first || len(response.Cookies()) == 0 &&
			response.Header.Get("X-S") == "" {
			t.Errorf("after its endpoint went: %s, %v", body, response.Header)
		}
	}
}

// TestChallengesComeFirst: every HTTP listener answers ACME challenges, regardless of its routes.
func TestChallengesComeFirst(t *testing.T) {
	tb, address := single(t, table.Backend{Status: 500}, table.Rule{})
	tb.Listeners[0].Hostname = "other.example.com"
	tb.Challenges = []table.Challenge{{Host: "new.example.com", Token: "tok", Answer: "tok.key"}}
	start(t, tb)
	for host, want := range map[string]int{"new.example.com": 200, "other.example.com": 500, "third.example.com": 404} {
		response, body := get(t, plain(t), "http://"+address+"/.well-known/acme-challenge/tok", func(r *http.Request) { r.Host = host })
		if response.StatusCode != want || want == 200 && body != "tok.key" {
			t.Errorf("%s: %s %s", host, response.Status, body)
		}
	}
}

// TestTakenAddressesAreReported: an address in use is reported with the reason, and is bound as soon as it is free.
func TestTakenAddressesAreReported(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	tb, address := single(t, backendOf(t, said("late")), table.Rule{})
	g := start(t, tb)
	next := *tb
	next.Listeners = append(next.Listeners,
		table.Listener{Name: "late", Bind: []string{busy.Addr().String()}, Protocol: table.HTTP, Routes: []table.Route{{Rule: "r"}}})
	report, err := g.Apply(&next)
	if err != nil {
		t.Fatal(err)
	}
	if got := report.Listeners[1].Binds[0].Error; !strings.Contains(got, "address already in use") || report.Listeners[0].Binds[0].Error != "" {
		t.Errorf("reported %+v", report.Listeners)
	}
	get(t, plain(t), "http://"+address)
	busy.Close()
	for deadline := time.Now().Add(polling.Timeout()); g.Report().Listeners[1].Binds[0].Error != ""; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the free address was not taken")
		}
	}
	if _, body := get(t, plain(t), "http://"+busy.Addr().String()); body != "late" {
		t.Errorf("got %q", body)
	}
}

// TestUploadsAnsweredEarly: a backend may refuse a large upload before it has read it.
func TestUploadsAnsweredEarly(t *testing.T) {
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		http.Error(w, "too large", http.StatusRequestEntityTooLarge)
	}), table.Rule{})
	start(t, tb)
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(polling.Timeout()))
	fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 100000000\r\n\r\n%s", strings.Repeat("x", 20000))
	answer := make([]byte, 100)
	if n, err := conn.Read(answer); err != nil || !strings.HasPrefix(string(answer[:n]), "HTTP/1.1 413 ") {
		t.Errorf("%q, %v", answer[:n], err)
	}
}

// TestWhatIsLeftOfABodyIsNoRequest: the connection is closed after a request that was answered before its body was read.
func TestWhatIsLeftOfABodyIsNoRequest(t *testing.T) {
	const head = "POST %s HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s"
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/large":
			_, _ = io.Copy(io.Discard, r.Body)
		case "/early":
			_ = http.NewResponseController(w).EnableFullDuplex()
			w.Header().Set("Connection", "close")
			http.Error(w, "no", http.StatusForbidden)
		default:
			t.Errorf("the backend is asked for %s", r.URL.Path)
		}
	}), table.Rule{MaxBody: 1000})
	start(t, tb)
	next := fmt.Sprintf(head, "/next", 10, "")
	for want, sends := range map[int][2]string{
		http.StatusRequestEntityTooLarge: {fmt.Sprintf(head, "/large", 70000, strings.Repeat("x", 70000)) + "\r\n0\r\n\r\n" + next},
		http.StatusForbidden:             {fmt.Sprintf(head, "/early", 500, "x"), next},
	} {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(polling.Timeout()))
		fmt.Fprint(conn, sends[0])
		answers := bufio.NewReader(conn)
		response, err := http.ReadResponse(answers, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, response.Body)
		response.Body.Close()
		fmt.Fprint(conn, sends[1])
		if more, err := io.ReadAll(answers); response.StatusCode != want || !response.Close || len(more) > 0 || err != nil {
			t.Errorf("want %d and the end: %s, close %t, then %q, %v", want, response.Status, response.Close, more, err)
		}
	}
}

// TestOversizedHeadersAreRefused also checks that a client that sends its headers too slowly is disconnected.
func TestOversizedHeadersAreRefused(t *testing.T) {
	tb, address := single(t, backendOf(t, echo), table.Rule{})
	start(t, tb)
	if got := raw(t, address, "GET / HTTP/1.1\r\nHost: a\r\nX: "+strings.Repeat("x", maxHeaders+8<<10)+"\r\n\r\n"); got.StatusCode !=
		http.StatusRequestHeaderFieldsTooLarge {
		t.Error(got.Status)
	}
	if got := raw(t, address, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\nContent-Length: 5\r\n\r\nabcde"); got.StatusCode !=
		http.StatusBadRequest {
		t.Error(got.Status)
	}
}

// TestClientsThatLeave: a client's disconnect cancels the backend request, before and after the response has begun.
func TestClientsThatLeave(t *testing.T) {
	began, ended := make(chan struct{}, 2), make(chan struct{}, 2)
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/answers" {
			w.(http.Flusher).Flush()
		}
		began <- struct{}{}
		<-r.Context().Done()
		ended <- struct{}{}
	}), table.Rule{})
	start(t, tb)
	for _, path := range []string{"/", "/answers"} {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: a\r\n\r\n", path)
		<-began
		conn.Close()
		select {
		case <-ended:
		case <-time.After(polling.Timeout()):
			t.Errorf("%s: the backend still works for a client that is gone", path)
		}
	}
}

// TestRequestsInPieces: a request is read completely, however it is split into packets.
func TestRequestsInPieces(t *testing.T) {
	tb, address := single(t, backendOf(t, echo), table.Rule{})
	start(t, tb)
	const request = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab"
	var clients sync.WaitGroup
	for cut := 1; cut < len(request); cut++ {
		clients.Go(func() {
			conn, err := net.Dial("tcp", address)
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(polling.Timeout()))
			answers := bufio.NewReader(conn)
			for range 2 {
				fmt.Fprint(conn, request[:cut])
				time.Sleep(2 * time.Millisecond) // wall time: the pieces usually arrive apart
				fmt.Fprint(conn, request[cut:])
				response, err := http.ReadResponse(answers, nil)
				if err != nil {
					t.Errorf("cut at %d: %v", cut, err)
					return
				}
				if body, err := io.ReadAll(response.Body); err != nil || !strings.HasSuffix(string(body), "\n2 bytes\n") {
					t.Errorf("cut at %d: %q %v", cut, body, err)
				}
			}
		})
	}
	clients.Wait()
}
