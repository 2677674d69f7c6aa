package target

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"shoal/internal/testkit/s3server"
)

// TestALockedBucketThatMayNotBeRead: before a real server stand Amazon's rule for buckets with Object Lock, and keys that may only write and list.
func TestALockedBucketThatMayNotBeRead(t *testing.T) {
	server := s3server.Start(t, "locked")
	behind := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: server.Address})
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "":
			http.Error(w, "Content-MD5 OR x-amz-checksum- HTTP header is required", http.StatusBadRequest)
		case r.Method == http.MethodHead:
			w.WriteHeader(http.StatusForbidden)
		default:
			behind.ServeHTTP(w, r)
		}
	}))
	defer front.Close()
	address, err := ParseAddress("s3://locked?endpoint=" + front.URL)
	if err != nil {
		t.Fatal(err)
	}
	bucket, err := openBucket(address, Credentials{AccessKey: s3server.AccessKey, SecretKey: s3server.SecretKey})
	if err != nil {
		t.Fatal(err)
	}
	size, err := bucket.Put(t.Context(), "one", 0, func(w io.Writer) error {
		_, err := io.WriteString(w, "whole")
		return err
	})
	if kept, _ := os.ReadFile(filepath.Join(server.Dir, "locked", "one")); err != nil || size != 5 || string(kept) != "whole" {
		t.Errorf("%q of %d bytes, %v", kept, size, err)
	}
}

func TestPartSizeFitsTheLargestVolume(t *testing.T) {
	for _, size := range []int64{0, 80e9, 84e9, 1 << 40, 8<<40 + 8<<40/100} {
		if part := int64(partSize(size)); part*maxParts < size || part < partBytes || part > max(partBytes, size/maxParts+1<<20) {
			t.Errorf("%d bytes get parts of %d", size, part)
		}
	}
}
