package gateway

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzhttp/writer/gzkp"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

// The encoders are those of gzhttp. Its middleware is not used, because it holds back the headers until the body begins, guesses
// missing content types and ignores no-transform. Here the headers alone decide.

const (
	// minCompressed is the smallest body that is worth compressing, if its length is known.
	minCompressed = 1024
	// maxEncoders bounds the responses that are compressed at one time. An encoder takes about 1 MiB; further responses are sent as they are.
	maxEncoders = 64
)

// integrityHeaders describe the exact bytes of a body.
var integrityHeaders = []string{"Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Signature"}

// compress adjusts a response's header, and replaces its body by a compressed one if the response and the client allow that.
func (req *request) compress(header http.Header, response *http.Response) {
	if response.StatusCode == http.StatusNotModified { // it has no Content-Type, but must repeat the Vary and ETag of the full response
		varyByEncoding(header)
		repeatETag(header, req.r.Header["If-None-Match"])
		return
	}
	if req.subrequest || !transformable(header) {
		return
	}
	varyByEncoding(header)
	whole := response.StatusCode != http.StatusPartialContent && header["Content-Range"] == nil
	empty := req.r.Method == http.MethodHead || response.Body == http.NoBody ||
		response.StatusCode == http.StatusNoContent || response.StatusCode == http.StatusResetContent
	small := response.ContentLength >= 0 && response.ContentLength < minCompressed
	coding := negotiate(req.r.Header["Accept-Encoding"])
	// HTTP/1.0 has no chunks. Without the Content-Length, a response that breaks off would look complete.
	if !req.r.ProtoAtLeast(1, 1) || !whole || empty || small || coding == "" || hasToken(req.r.Header["Cache-Control"], "no-transform") {
		return
	}
	slots := req.listener.gateway.encoders
	select {
	case slots <- struct{}{}:
	default:
		return
	}
	header["Content-Encoding"] = []string{coding}
	delete(header, "Content-Length")
	delete(header, "Accept-Ranges")
	if tag := header.Get("Etag"); tag != "" {
		header["Etag"] = []string{markETag(tag, coding)}
	}
	response.Body = newCompressedBody(response, coding, slots)
	response.ContentLength = -1
}

// transformable reports whether a response is of a kind that is compressed for some requests.
func transformable(header http.Header) bool {
	return len(header["Content-Type"]) == 1 && compressible(header["Content-Type"][0]) && header["Content-Encoding"] == nil &&
		!hasToken(header["Cache-Control"], "no-transform") &&
		!slices.ContainsFunc(integrityHeaders, func(name string) bool { return header[name] != nil })
}

// compressible ignores the type's parameters, which backends often get wrong.
func compressible(contentType string) bool {
	mediaType, _, _ := strings.Cut(contentType, ";")
	switch mediaType = strings.ToLower(strings.TrimSpace(mediaType)); mediaType {
	case "text/event-stream":
		return false
	case "application/json", "application/x-ndjson", "application/javascript", "application/x-javascript", "application/xml",
		"application/yaml", "application/wasm", "font/ttf", "font/otf", "image/x-icon", "image/vnd.microsoft.icon":
		return true
	}
	if strings.HasPrefix(mediaType, "application/grpc") || strings.HasPrefix(mediaType, "application/connect+") { // they compress each message
		return false
	}
	return strings.HasPrefix(mediaType, "text/") || strings.HasSuffix(mediaType, "+json") || strings.HasSuffix(mediaType, "+xml")
}

func varyByEncoding(header http.Header) {
	if vary := header["Vary"]; !hasToken(vary, "Accept-Encoding") && !hasToken(vary, "*") {
		header["Vary"] = append(slices.Clip(vary), "Accept-Encoding")
	}
}

// etagMark precedes the coding in the tag of a compressed response. A bare "-gzip" could be the backend's own.
const etagMark = "-shoal-"

var unmarker = strings.NewReplacer(etagMark+"gzip", "", etagMark+"zstd", "")

// markETag gives compressed bytes a strong tag of their own (RFC 9110, 8.8.3.3). A weak tag would never pass If-Match.
func markETag(tag, coding string) string {
	if strings.HasPrefix(tag, "W/") {
		return tag
	}
	if opaque, quoted := strings.CutSuffix(tag, `"`); quoted {
		return opaque + etagMark + coding + `"`
	}
	return tag + etagMark + coding
}

// repeatETag gives a 304 the tag that the client has stored. A cache on the way may have weakened the tag.
func repeatETag(header http.Header, stored []string) {
	tag := header.Get("Etag")
	for _, candidate := range []string{markETag(tag, "zstd"), markETag(tag, "gzip"), "W/" + tag} {
		if tag != "" && hasToken(stored, candidate) {
			header["Etag"] = []string{candidate}
			return
		}
	}
}

// withBackendETags returns a request's header with the backend's own tags in the preconditions; If is WebDAV's. The tags of a range request
// stay marked, so that the client does not join plain bytes to compressed ones.
func withBackendETags(header http.Header) http.Header {
	for _, name := range [...]string{"If-None-Match", "If-Match", "If"} {
		lines := header[name]
		if !slices.ContainsFunc(lines, func(line string) bool { return strings.Contains(line, etagMark) }) || header["Range"] != nil {
			continue
		}
		header = maps.Clone(header) // it may be the client's own
		header[name] = []string{unmarker.Replace(lines[0])}
		for _, line := range lines[1:] {
			header[name] = append(header[name], unmarker.Replace(line))
		}
	}
	return header
}

// negotiate returns "zstd", "gzip" or "" for the lines of Accept-Encoding. A client must name a coding: one that sends * may not know zstd.
func negotiate(lines []string) string {
	var forGzip, forZstd, forIdentity float64
	for _, line := range lines {
		for item := range strings.SplitSeq(line, ",") {
			coding, parameter, weighted := strings.Cut(strings.ToLower(item), ";")
			weight := 1.0
			if weighted {
				weight, _ = strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(parameter), "q="), 64) // an invalid weight is 0
			}
			switch strings.TrimSpace(coding) {
			case "gzip":
				forGzip = weight
			case "zstd":
				forZstd = weight
			case "identity":
				forIdentity = weight
			}
		}
	}
	switch {
	case forZstd > 0 && forZstd >= forGzip && forZstd >= forIdentity:
		return "zstd"
	case forGzip > 0 && forGzip >= forIdentity:
		return "gzip"
	}
	return ""
}

// compressedBody compresses a response body while it is read. If the source fails, the output lacks the end of its format.
type compressedBody struct {
	source io.ReadCloser
	// live means that the source has no known length, so that each of its parts must reach the client at once.
	live    bool
	encoder interface {
		io.WriteCloser
		Flush() error
	}
	slots <-chan struct{}
	out   bytes.Buffer
	err   error // returned after out
}

func newCompressedBody(response *http.Response, coding string, slots <-chan struct{}) *compressedBody {
	c := &compressedBody{source: response.Body, live: response.ContentLength < 0, slots: slots}
	if coding == "zstd" {
		c.encoder = newZstdWriter(&c.out)
	} else {
		c.encoder = gzkp.NewWriter(&c.out, gzip.DefaultCompression)
	}
	return c
}

// Read reads the source at most once, so that the route's read timeout keeps its meaning. It may return 0 and no error.
func (c *compressedBody) Read(p []byte) (int, error) {
	if c.out.Len() == 0 && c.err == nil {
		c.err = c.fill(p)
	}
	n, _ := c.out.Read(p) // an empty buffer is not the end
	if c.out.Len() > 0 {
		return n, nil
	}
	return n, c.err
}

func (c *compressedBody) fill(scratch []byte) error {
	n, err := c.source.Read(scratch)
	if _, err := c.encoder.Write(scratch[:n]); err != nil {
		return err
	}
	if err == io.EOF {
		if err := c.release(); err != nil {
			return err
		}
		return io.EOF
	}
	if c.live && n > 0 {
		if err := c.encoder.Flush(); err != nil {
			return err
		}
	}
	return err
}

// release ends the output, and frees the encoder.
func (c *compressedBody) release() error {
	if c.encoder == nil {
		return nil
	}
	err := c.encoder.Close()
	c.encoder = nil
	<-c.slots
	return err
}

// Close closes the source.
func (c *compressedBody) Close() error {
	_ = c.release() // nobody reads the output any more
	c.out = bytes.Buffer{}
	c.err = http.ErrBodyReadAfterClose
	return c.source.Close()
}

// zstdEncoders replaces gzhttp's pool, whose fast levels leave a block without repetitions uncompressed, such as a column of numbers.
var zstdEncoders = sync.Pool{New: func() any {
	encoder, _ := zstd.NewWriter(nil, // the options are valid
		zstd.WithAllLitEntropyCompression(true), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(128<<10)) // browsers refuse a window of more than 8 MiB
	return encoder
}}

// zstdWriter borrows an encoder until it is closed.
type zstdWriter struct{ *zstd.Encoder }

func newZstdWriter(out io.Writer) zstdWriter {
	encoder := zstdEncoders.Get().(*zstd.Encoder)
	encoder.Reset(out)
	return zstdWriter{encoder}
}

// Close ends the output. It must be called only once.
func (w zstdWriter) Close() error {
	err := w.Encoder.Close()
	w.Reset(nil)
	zstdEncoders.Put(w.Encoder)
	return err
}
