package target

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"shoal/internal/testkit/s3server"
	"shoal/peer/backup/sealed"
)

func bucketAt(t *testing.T, endpoint string) Depot {
	t.Helper()
	address, err := ParseAddress("s3://backups/ours?region=us-east-1&endpoint=http://" + endpoint)
	if err != nil {
		t.Fatal(err)
	}
	place, err := Open(address, Credentials{AccessKey: s3server.AccessKey, SecretKey: s3server.SecretKey})
	if err != nil {
		t.Fatal(err)
	}
	return place
}

func noise(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(data)
	return data
}

func put(ctx context.Context, place Depot, name string, content []byte) error {
	_, err := place.Put(ctx, name, 0, func(to io.Writer) error {
		_, err := to.Write(content)
		return err
	})
	return err
}

func get(ctx context.Context, place Depot, name string) (content []byte, err error) {
	err = Read(ctx, place, name, func(from io.Reader) (err error) {
		content, err = io.ReadAll(from)
		return err
	})
	return content, err
}

// first fails the first requests that match.
func first(count int64, fault s3server.Fault, match func(*http.Request) bool) func(*http.Request) s3server.Fault {
	var seen atomic.Int64
	return func(r *http.Request) s3server.Fault {
		if match(r) && seen.Add(1) <= count {
			return fault
		}
		return s3server.None
	}
}

func isDownload(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.RawQuery == "" }

func TestOneRequestInTwentyFailing(t *testing.T) {
	var failedParts atomic.Int64
	oneInTwenty := s3server.OneIn(20)
	proxy := s3server.Start(t, "backups").Proxy(t, func(r *http.Request) s3server.Fault {
		fault := oneInTwenty(r)
		if fault != s3server.None && r.URL.Query().Has("partNumber") {
			failedParts.Add(1)
		}
		return fault
	})
	place := bucketAt(t, proxy.Address)
	var files [][]byte
	for i := range 60 {
		files = append(files, noise(200_000+i))
	}
	// The order decides which requests fail. Here the first fault hits a part in the middle of the largest file.
	files = slices.Insert(files, 7, noise(7*partBytes+1), noise(partBytes), nil)
	total := 0
	for i, content := range files {
		total += len(content)
		if err := put(t.Context(), place, fmt.Sprint("file-", i), content); err != nil {
			t.Fatal(i, err)
		}
	}
	if failedParts.Load() == 0 {
		t.Error("no fault has hit a multipart upload")
	}
	for i, want := range files {
		if got, err := get(t.Context(), place, fmt.Sprint("file-", i)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("file %d: %d of %d bytes, %v", i, len(got), len(want), err)
		}
	}
	sent, received := float64(proxy.Sent.Load())/float64(total), float64(proxy.Received.Load())/float64(total)
	t.Logf("%d faults: the backup sent %.3f times its bytes, and the restore received %.3f times", proxy.Faults.Load(), sent, received)
	if proxy.Faults.Load() < 9 || min(sent, received) < 1 || max(sent, received) > 1.2 {
		t.Error("want at least 9 faults, and 1 to 1.2 times the bytes")
	}
}

func TestUploadsSurviveFaults(t *testing.T) {
	server := s3server.Start(t, "backups")
	content := noise(partBytes + 1000)
	lastPart := func(r *http.Request) bool { return r.URL.Query().Get("partNumber") == "2" }
	completion := func(r *http.Request) bool { return r.Method == http.MethodPost && r.URL.Query().Has("uploadId") }
	for name, choose := range map[string]func(*http.Request) s3server.Fault{
		"throttled": first(7, s3server.Throttle, lastPart),
		"cut":       first(3, s3server.CutRequest, lastPart),
		// https://github.com/scylladb/scylladb/issues/19533
		"unacknowledged": first(1, s3server.CutResponse, completion),
	} {
		proxy := server.Proxy(t, choose)
		place := bucketAt(t, proxy.Address)
		err := put(t.Context(), place, name, content)
		got, unread := get(t.Context(), place, name)
		err = errors.Join(err, unread)
		if err != nil || !bytes.Equal(got, content) || proxy.Faults.Load() == 0 || proxy.Sent.Load() > partBytes*11/10 {
			t.Errorf("%s: %d bytes sent, %d stored, %d faults: %v", name, proxy.Sent.Load(), len(got), proxy.Faults.Load(), err)
		}
	}
}

func TestDownloadsContinue(t *testing.T) {
	defer func(before time.Duration) { idleTimeout = before }(idleTimeout)
	server, content := s3server.Start(t, "backups"), noise(1<<20)
	if err := put(t.Context(), bucketAt(t, server.Address), "file", content); err != nil {
		t.Fatal(err)
	}
	idleTimeout = time.Second
	for name, choose := range map[string]func(*http.Request) s3server.Fault{
		"cut":  first(10, s3server.CutResponse, isDownload),
		"hung": first(1, s3server.Hang, isDownload),
	} {
		proxy := server.Proxy(t, choose)
		got, err := get(t.Context(), bucketAt(t, proxy.Address), "file")
		if err != nil || !bytes.Equal(got, content) || name == "cut" && proxy.Received.Load() != int64(len(content)) {
			t.Errorf("%s: %d bytes, of %d that were received: %v", name, len(got), proxy.Received.Load(), err)
		}
	}
}

func TestDownloadNeverMixesTwoFiles(t *testing.T) {
	server := s3server.Start(t, "backups")
	direct := bucketAt(t, server.Address)
	if err := put(t.Context(), direct, "file", noise(100_000)); err != nil {
		t.Fatal(err)
	}
	proxy := server.Proxy(t, func(r *http.Request) s3server.Fault {
		if r.Header.Get("Range") == "" {
			return s3server.CutResponse
		}
		if err := put(r.Context(), direct, "file", noise(100_001)); err != nil {
			t.Error(err)
		}
		return s3server.None
	})
	if _, err := get(t.Context(), bucketAt(t, proxy.Address), "file"); !errors.Is(err, errChanged) || !IsTransport(err) {
		t.Error(err)
	}
}

// roundTripper is a service without a network.
type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// https://github.com/aria2/aria2/issues/2393
func TestServiceThatIgnoresRanges(t *testing.T) {
	const content = "0123456789"
	sent := 0
	service := roundTripper(func(r *http.Request) (*http.Response, error) {
		sent = min(sent+4, len(content))
		header := http.Header{"Content-Length": {"10"}, "Etag": {`"1"`}, "Last-Modified": {time.Now().UTC().Format(http.TimeFormat)}}
		return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(strings.NewReader(content[:sent])), Request: r}, nil
	})
	place, err := newBucket(Address{Bucket: "backups", Host: "127.0.0.1", Region: "r"}, Credentials{AccessKey: "a", SecretKey: "s"}, service)
	if err != nil {
		t.Fatal(err)
	}
	file, err := place.Open(t.Context(), "file")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for _, offset := range []int64{0, 3, 0} {
		_, unmoved := file.Seek(offset, io.SeekStart)
		if got, err := io.ReadAll(file); errors.Join(unmoved, err) != nil || string(got) != content[offset:] {
			t.Errorf("from %d: %q, %v", offset, got, errors.Join(unmoved, err))
		}
	}
}

func TestTransportErrorsAreNoDamage(t *testing.T) {
	defer func(before time.Duration) { Patience = before }(Patience)
	server := s3server.Start(t, "backups")
	direct := bucketAt(t, server.Address)
	key, _ := age.GenerateX25519Identity()
	var whole bytes.Buffer
	w, err := sealed.NewWriter(&whole, key.Recipient().String(), "file")
	if err == nil {
		_, err = w.Write(noise(1 << 20))
	}
	err = errors.Join(err, w.Close(), put(t.Context(), direct, "file", whole.Bytes()), put(t.Context(), direct, "half", whole.Bytes()[:300]))
	if err != nil {
		t.Fatal(err)
	}
	read := func(place Depot, name string) error {
		return Read(t.Context(), place, name, func(from io.Reader) error {
			return sealed.Read(from, []age.Identity{key}, name, func(contents io.Reader) error {
				_, err := io.Copy(io.Discard, contents)
				return err
			})
		})
	}
	if err := read(direct, "half"); IsTransport(err) || !strings.Contains(fmt.Sprint(err), "truncated or damaged") {
		t.Errorf("a truncated file: %v", err)
	}
	if err := read(direct, "absent"); IsTransport(err) || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	outage := server.Proxy(t, func(r *http.Request) s3server.Fault {
		if isDownload(r) && r.Header.Get("Range") == "" {
			return s3server.CutResponse
		}
		return s3server.CutRequest
	})
	Patience = 0
	place := bucketAt(t, outage.Address)
	_, unlisted := place.List(t.Context())
	for what, err := range map[string]error{
		"download": read(place, "file"), "upload": put(t.Context(), place, "new", nil),
		"listing": unlisted, "removal": place.Remove(t.Context(), "file"),
		"directory that is gone": read(dir(t.TempDir()+"/gone"), "file"), "directory that cannot be read": read(dir(t.TempDir()), "."),
	} {
		if !IsTransport(err) || errors.Is(err, fs.ErrNotExist) || strings.Contains(err.Error(), "damaged") {
			t.Errorf("%s: %v", what, err)
		}
	}
	broken := fmt.Errorf("the volume: %w", io.ErrUnexpectedEOF)
	if _, err := direct.Put(t.Context(), "partial", 0, func(io.Writer) error { return broken }); !errors.Is(err, broken) || IsTransport(err) {
		t.Errorf("a source that fails: %v", err)
	}
}

func TestCancelledListingIsNotEmpty(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if files, err := bucketAt(t, "127.0.0.1:1").Files(ctx, ""); !errors.Is(err, context.Canceled) {
		t.Errorf("%v, %v", files, err)
	}
}
