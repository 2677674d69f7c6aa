package gateway

import (
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/table"
)

var longPage = strings.Repeat("<p>Some text that repeats.</p>\n", 10_000)

// decoded returns the body of a response as a browser reads it.
func decoded(t *testing.T, response *http.Response) io.Reader {
	t.Helper()
	switch response.Header.Get("Content-Encoding") {
	case "gzip":
		reader, err := gzip.NewReader(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return reader
	case "zstd":
		reader, err := zstd.NewReader(response.Body, zstd.WithDecoderMaxWindow(8<<20), zstd.WithDecoderConcurrency(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(reader.Close)
		return reader
	}
	return response.Body
}

// fetch sends a request with pairs of header names and values. Its client decodes nothing.
func fetch(t *testing.T, method, url string, pairs ...string) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for pair := range slices.Chunk(pairs, 2) {
		r.Header.Add(pair[0], pair[1])
	}
	client := &http.Client{Transport: &http.Transport{DisableCompression: true, DisableKeepAlives: true}, Timeout: polling.Timeout()}
	response, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	return response
}

func TestCompression(t *testing.T) {
	const accept, vary = "Accept-Encoding", "Accept-Encoding"
	const marked = `"1-shoal-gzip"`
	gzipped := []string{accept, "gzip"}
	for name, c := range map[string]struct {
		off            bool
		method, body   string
		request        []string
		response       http.Header
		status         int
		coding, etag   string
		vary, wantBody string
	}{
		"gzip":           {request: gzipped, coding: "gzip", etag: marked, vary: vary},
		"browser":        {request: []string{accept, "gzip, deflate, br, zstd"}, coding: "zstd", etag: `"1-shoal-zstd"`, vary: vary},
		"not turned on":  {off: true, request: gzipped, etag: `"1"`},
		"not accepted":   {etag: `"1"`, vary: vary},
		"HEAD":           {method: "HEAD", request: gzipped, etag: `"1"`, vary: vary, wantBody: "-"},
		"small":          {body: "hello", request: gzipped, etag: `"1"`, vary: vary},
		"resumed":        {request: []string{accept, "gzip", "Range", "bytes=9-", "If-Range", marked}, coding: "gzip", etag: marked, vary: vary},
		"revalidated":    {request: []string{accept, "gzip", "If-None-Match", marked}, status: 304, etag: marked, vary: vary, wantBody: "-"},
		"weakened tag":   {request: []string{accept, "gzip", "If-None-Match", `W/"1"`}, status: 304, etag: `W/"1"`, vary: vary, wantBody: "-"},
		"plain in cache": {request: []string{"If-None-Match", `"1"`}, status: 304, etag: `"1"`, vary: vary, wantBody: "-"},
		"weak tag":       {request: gzipped, response: http.Header{"Etag": {`W/"1"`}}, coding: "gzip", etag: `W/"1"`, vary: vary},
		"varies":         {request: gzipped, response: http.Header{"Vary": {"Origin"}}, coding: "gzip", etag: marked, vary: "Origin," + vary},
		"varies already": {response: http.Header{"Vary": {"origin, accept-encoding"}}, etag: `"1"`, vary: "origin, accept-encoding"},
		"no-transform":   {request: gzipped, response: http.Header{"Cache-Control": {"max-age=5, No-Transform"}}, etag: `"1"`},
		"client says so": {request: []string{accept, "gzip", "Cache-Control", "no-transform"}, etag: `"1"`, vary: vary},
		"encoded":        {request: gzipped, response: http.Header{"Content-Encoding": {"br"}}, coding: "br", etag: `"1"`},
		"digest":         {request: gzipped, response: http.Header{"Content-Digest": {"sha-256=:YQ==:"}}, etag: `"1"`},
		"untyped":        {request: gzipped, response: http.Header{"Content-Type": nil}, etag: `"1"`},
		"image":          {request: gzipped, response: http.Header{"Content-Type": {"image/png"}}, etag: `"1"`},
		"events":         {request: gzipped, response: http.Header{"Content-Type": {"text/event-stream; charset=utf-8"}}, etag: `"1"`},
		"gRPC":           {request: gzipped, response: http.Header{"Content-Type": {"application/grpc-web+json"}}, etag: `"1"`},
		"range": {
			request: []string{accept, "gzip", "Range", "bytes=0-2999"}, status: 206, etag: `"1"`, vary: vary, wantBody: longPage[:3000],
		},
		"two charsets": {
			request: gzipped, response: http.Header{"Content-Type": {"Text/JavaScript; charset=UTF-8; charset=utf-8"}},
			coding: "gzip", etag: marked, vary: vary,
		},
	} {
		t.Run(name, func(t *testing.T) {
			body := cmp.Or(c.body, longPage)
			tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
				maps.Copy(w.Header(), http.Header{"Content-Type": {"text/html"}, "Etag": {`"1"`}})
				maps.Copy(w.Header(), c.response)
				http.ServeContent(w, r, "", time.Time{}, strings.NewReader(body))
			}), table.Rule{Compress: !c.off})
			start(t, tb)
			response := fetch(t, cmp.Or(c.method, "GET"), "http://"+address, c.request...)
			h := response.Header
			got := fmt.Sprintln(response.StatusCode, h.Get("Content-Encoding"), h.Get("Etag"), strings.Join(h["Vary"], ","))
			if want := fmt.Sprintln(cmp.Or(c.status, 200), c.coding, c.etag, c.vary); got != want {
				t.Errorf("status, coding, tag and Vary are %q, want %q", got, want)
			}
			if compressed := c.coding == "gzip" || c.coding == "zstd"; compressed && h["Accept-Ranges"] != nil {
				t.Error("the compressed response offers ranges")
			}
			text, err := io.ReadAll(decoded(t, response))
			if want := cmp.Or(c.wantBody, body); err != nil || cmp.Or(string(text), "-") != want {
				t.Errorf("the body has %d bytes, want %d: %v", len(text), len(want), err)
			}
		})
	}
}

func TestTextWithoutRepetitionsShrinks(t *testing.T) {
	var text strings.Builder
	for i := range 2000 {
		fmt.Fprintln(&text, i+1)
	}
	for _, coding := range []string{"gzip", "zstd"} {
		slots := make(chan struct{}, 1)
		slots <- struct{}{}
		source := &http.Response{Body: io.NopCloser(strings.NewReader(text.String())), ContentLength: int64(text.Len())}
		compressed, err := io.ReadAll(newCompressedBody(source, coding, slots))
		if err != nil || len(compressed) > text.Len()*2/3 {
			t.Errorf("%s makes %d bytes of %d: %v", coding, len(compressed), text.Len(), err)
		}
	}
}

func TestNegotiate(t *testing.T) {
	for header, want := range map[string]string{
		"": "", "*": "", "br, deflate": "", "gzip;q=0": "", "gzip;q=x": "", "gzip;q=NaN": "", "identity, gzip;q=0.5": "", "x-gzipped": "",
		"GZIP": "gzip", "zstd;q=0, gzip": "gzip", "zstd;q=0.5,gzip ; Q=0.8": "gzip", "identity;q=0, gzip;q=0.001": "gzip",
		"gzip\nzstd": "zstd", ",,zstd,": "zstd",
	} {
		if got := negotiate(strings.Split(header, "\n")); got != want {
			t.Errorf("%q: %q, want %q", header, got, want)
		}
	}
}

func TestCompressedStreamsArePrompt(t *testing.T) {
	for _, coding := range []string{"gzip", "zstd"} {
		parts := make(chan string)
		tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/x-ndjson")
			w.Header().Set("Trailer", "Result")
			for w.(http.Flusher).Flush(); ; w.(http.Flusher).Flush() {
				select {
				case part := <-parts:
					if part == "" {
						w.Header().Set("Result", "done")
						return
					}
					fmt.Fprint(w, part)
				case <-r.Context().Done():
					return
				}
			}
		}), table.Rule{Compress: true})
		start(t, tb)
		response := fetch(t, "GET", "http://"+address, "Accept-Encoding", coding) // the headers arrive before any part
		var body io.Reader
		for _, part := range []string{"{}\n", "[1]\n"} {
			parts <- part
			if body == nil {
				body = decoded(t, response)
			}
			got := make([]byte, len(part))
			if _, err := io.ReadFull(body, got); err != nil || string(got) != part {
				t.Fatalf("%s: read %q, want %q: %v", coding, got, part, err)
			}
		}
		parts <- ""
		rest, err := io.ReadAll(io.MultiReader(body, response.Body))
		if len(rest) > 0 || err != nil || response.Header.Get("Content-Encoding") != coding || response.Trailer.Get("Result") != "done" {
			t.Errorf("%s: rest %q, header %v, trailer %v: %v", coding, rest, response.Header, response.Trailer, err)
		}
	}
}

// https://github.com/koreader/koreader/issues/15707, https://github.com/cbcoutinho/nextcloud-mcp-server/pull/1389
func TestCompressedTagPassesPreconditions(t *testing.T) {
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		maps.Copy(w.Header(), http.Header{"Content-Type": {"text/html"}, "Etag": {`"1"`}, "Seen-If": r.Header["If"]})
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(longPage))
	}), table.Rule{Compress: true})
	start(t, tb)
	url := "http://" + address
	for _, coding := range []string{"gzip", "zstd"} {
		tag := fetch(t, "GET", url, "Accept-Encoding", coding).Header.Get("Etag")
		for _, c := range []struct {
			method string
			header []string
			want   int
		}{
			{"PUT", []string{"If-Match", tag}, 200},
			{"PUT", []string{"If-Match", `"0", ` + tag}, 200},
			{"PUT", []string{"If-Match", strings.Replace(tag, "1", "0", 1)}, 412},
			{"PUT", []string{"If-None-Match", tag}, 412},
			{"GET", []string{"If-Match", tag, "Range", "bytes=9-"}, 412}, // plain bytes must not continue compressed ones
		} {
			if got := fetch(t, c.method, url, c.header...).StatusCode; got != c.want {
				t.Errorf("%s with %q: %d, want %d", c.method, c.header, got, c.want)
			}
		}
		if got := fetch(t, "PUT", url, "If", "(["+tag+"])").Header.Get("Seen-If"); got != `(["1"])` {
			t.Errorf("the backend got If: %s", got)
		}
	}
}

func TestCompressionHidesNoTruncation(t *testing.T) {
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, _ *http.Request) {
		maps.Copy(w.Header(), http.Header{"Content-Type": {"text/html"}, "Content-Length": {fmt.Sprint(2 * len(longPage))}})
		fmt.Fprint(w, longPage)
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}), table.Rule{Compress: true})
	g := start(t, tb)
	// A cache in front does not decode the body, so the framing has to show the truncation.
	for _, version := range []string{"1.0", "1.1"} {
		response := raw(t, address, "GET / HTTP/"+version+"\r\nHost: a\r\nAccept-Encoding: gzip\r\n\r\n")
		if text, err := io.ReadAll(response.Body); err == nil {
			t.Errorf("HTTP/%s: %d bytes pass for the whole body", version, len(text))
		}
	}
	if len(g.encoders) > 0 {
		t.Error("the encoder is not released")
	}
}

func TestResponsesBeyondTheEncoderLimitAreNotCompressed(t *testing.T) {
	tb, address := single(t, backendOf(t, said(longPage)), table.Rule{Compress: true})
	g := start(t, tb)
	for range maxEncoders - 1 {
		g.encoders <- struct{}{}
	}
	for _, want := range []string{"gzip", "gzip", ""} {
		if want == "" {
			g.encoders <- struct{}{}
		}
		response := fetch(t, "GET", "http://"+address, "Accept-Encoding", "gzip")
		text, err := io.ReadAll(decoded(t, response))
		if got := response.Header.Get("Content-Encoding"); got != want || string(text) != longPage || err != nil {
			t.Errorf("coding %q, want %q; %d bytes: %v", got, want, len(text), err)
		}
	}
}
