package registry_test

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/peer/registry/registrytest"
	"shoal/peer/wire/imageapi"
)

func TestPushIsServedByEveryPeer(t *testing.T) {
	c := registrytest.Start(t, 4)
	single, index := newImage(random(1<<20), nil), newIndex()
	admin(t, c.Peers[0]).push("shop/team/web", "1", single)
	admin(t, c.Peers[1]).push("shop/team/web", "multi", index)
	for _, p := range c.Peers {
		admin(t, p).pull("shop/team/web", "1", single)
		admin(t, p).pull("shop/team/web", index.digest().String(), index)
	}
	a := admin(t, c.Peers[3])
	a.do("GET", "/v2/shop/team/web/tags/list", nil).want(200, `["1","multi"]`)
	a.do("GET", "/v2/shop/team/web/tags/list?last=1", nil).want(200, `["multi"]`)
	a.do("GET", "/v2/shop/team/tags/list", nil).want(404, "NAME_UNKNOWN")
	got := a.do("GET", blobPath("shop/team/web", single.blobs[1]), nil, "Range", "bytes=5-9").want(206)
	if !bytes.Equal(got.body, single.blobs[1][5:10]) {
		t.Errorf("the range is %x", got.body)
	}
	a.do("GET", blobPath("shop/team/web", single.blobs[1]), nil, "Range", "bytes=1048576-").want(416)
}

// https://github.com/distribution/distribution/issues/2519 and https://github.com/goharbor/harbor/issues/15234: behind a load balancer, each
// request of an upload may reach another peer.
func TestUploadContinuesOnAnyPeer(t *testing.T) {
	c := registrytest.Start(t, 4)
	var all sync.WaitGroup
	for n := range 25 {
		all.Go(func() {
			next := func() client { n++; return admin(t, c.Peers[n%len(c.Peers)]) }
			i := newImage(random(3000))
			layer := i.blobs[1]
			location := next().startUpload("shop/web")
			location = next().do("PATCH", location, layer[:1], "Content-Range", "0-0").want(202).Header.Get("Location")
			next().do("PATCH", location, layer[2000:], "Content-Range", "2000-2999").want(416)
			next().do("PATCH", location, layer[1:2000]).want(202)
			if got := next().do("GET", location, nil).want(204).Header.Get("Range"); got != "0-1999" {
				t.Errorf("the range is %s", got)
			}
			next().do("PUT", location+"?digest="+digest.FromBytes(layer).String(), layer[2000:]).want(201)
			next().do("HEAD", blobPath("shop/web", layer), nil).want(200)
			next().upload("shop/web", i.blobs[0]).want(201)
			next().putManifest("shop/web", i.digest().Encoded(), i).want(201)
			next().pull("shop/web", i.digest().Encoded(), i)
		})
	}
	all.Wait()
}

func TestUploadOfALostPeerIsUnknown(t *testing.T) {
	c := registrytest.Start(t, 3)
	location, other := admin(t, c.Peers[0]).startUpload("shop/web"), admin(t, c.Peers[1])
	c.Peers[0].Crash()
	other.do("PATCH", location, random(10)).want(503, "peer-1, which has the upload, is unreachable")
	c.Kill(c.Peers[0])
	other.do("PATCH", location, random(10)).want(404, "BLOB_UPLOAD_UNKNOWN")
}

// https://github.com/project-zot/zot/issues/225 and https://github.com/project-zot/zot/issues/2598: interrupted uploads filled the disk.
func TestInterruptedUploadsResumeOrExpire(t *testing.T) {
	c := registrytest.Start(t, 1)
	p, a, layer := c.Peers[0], admin(t, c.Peers[0]), random(2000)
	interrupt := func(method, path string) {
		conn, err := net.Dial("tcp", strings.TrimPrefix(p.URL, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer admin\r\nContent-Length: 2000\r\n\r\n%s", method, path, layer[:700])
		if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if got, _ := io.ReadAll(conn); !bytes.Contains(got, []byte("interrupted")) {
			t.Fatalf("the response is %s", got)
		}
	}
	resumed, abandoned, cancelled := a.startUpload("shop/web"), a.startUpload("shop/web"), a.startUpload("shop/web")
	for _, location := range []string{resumed, abandoned, cancelled} {
		interrupt("PATCH", location)
	}
	interrupt("POST", "/v2/shop/web/blobs/uploads/?digest="+digest.FromBytes(layer).String())
	a.do("DELETE", cancelled, nil).want(204)
	if got := p.Bytes("uploads"); got != 1400 {
		t.Fatalf("two uploads hold %d bytes", got)
	}
	c.Advance(59 * time.Minute)
	p.Replicas.Store.ExpireUploads()
	a.do("PUT", resumed+"?digest="+digest.FromBytes(layer).String(), layer[700:], "Content-Range", "700-1999").want(201)
	c.Advance(time.Minute)
	p.Replicas.Store.ExpireUploads()
	a.do("GET", abandoned, nil).want(404, "BLOB_UPLOAD_UNKNOWN")
	if got := p.Bytes("uploads"); got != 0 {
		t.Errorf("uploads still hold %d bytes", got)
	}
}

func TestBadPushesSetNoTag(t *testing.T) {
	c := registrytest.Start(t, 2)
	a, good := admin(t, c.Peers[0]), newImage(random(100))
	a.push("shop/web", "1", good)
	writes, stored := c.Catalog.Writes(), c.Peers[0].Bytes("blobs")
	wrong := digest.FromString("something else").String()

	a.do("POST", "/v2/shop/web/blobs/uploads/?digest="+wrong, random(100)).want(400, "DIGEST_INVALID", wrong)
	a.do("PUT", a.startUpload("shop/web")+"?digest="+wrong, random(100)).want(400, "DIGEST_INVALID")
	a.do("PUT", a.startUpload("shop/web")+"?digest=sha512:"+strings.Repeat("a", 128), nil).want(400, "DIGEST_INVALID")
	a.do("PATCH", a.startUpload("shop/web"), random(10), "Content-Range", "bytes 0-9/10").want(416, "FIRST-LAST")
	a.do("HEAD", "/v2/shop/web/blobs/"+wrong, nil).want(404)
	a.putManifest("shop/web", wrong, good).want(400, "DIGEST_INVALID")
	a.putManifest("shop/web", "sha256:short", good).want(400, "DIGEST_INVALID")
	a.putManifest("shop/web", "-tag", good).want(400, "invalid tag")
	a.putManifest("shop/web", "1", newImage(random(100))).want(404, "MANIFEST_BLOB_UNKNOWN")
	a.putManifest("shop/web", "1", newIndex()).want(404, "MANIFEST_BLOB_UNKNOWN")
	a.putManifest("shop/web", "1", image{mediaType: good.mediaType, manifest: []byte("{")}).want(400, "MANIFEST_INVALID")
	a.putManifest("shop/web", "1", image{mediaType: "text/html", manifest: good.manifest}).want(400, "unsupported media type")
	a.putManifest("shop/web", "1", image{mediaType: good.mediaType, manifest: make([]byte, imageapi.MaxManifest+1)}).want(413)
	resized := image{mediaType: good.mediaType, manifest: bytes.Replace(good.manifest, []byte(`"size":100`), []byte(`"size":101`), 1)}
	a.putManifest("shop/web", "1", resized).want(400, "has 100 bytes")
	a.upload("nowhere/web", random(1)).want(404, "NAME_UNKNOWN", "peer create namespace nowhere")
	a.upload("web", random(1)).want(400, "NAME_INVALID", "default/web")
	a.upload("shop/Web", random(1)).want(400, "NAME_INVALID")
	a.upload("shop/"+strings.Repeat("a", 250), random(1)).want(400, "NAME_INVALID")
	a.do("DELETE", blobPath("shop/web", good.blobs[1]), nil).want(405, "UNSUPPORTED")

	c.Catalog.Change(func(s *registrytest.State) {
		s.Namespaces["shop"] = imageapi.Namespace{UID: "uid-shop", Terminating: true}
	})
	a.putManifest("shop/web", "2", good).want(403, "is being deleted")

	if c.Catalog.Writes() != writes || c.Peers[0].Bytes("blobs") != stored || c.Peers[0].Bytes("uploads") != 0 {
		t.Error("a refused request left something behind")
	}
	a.pull("shop/web", "1", good)
}

func TestFullDisks(t *testing.T) {
	const reserve = registrytest.DiskSize/100*15 + 128<<20
	c := registrytest.Start(t, 3)
	receiver, a := c.Peers[0], admin(t, c.Peers[0])

	receiver.Free.Store(reserve + 1<<20)
	a.do("PATCH", a.startUpload("shop/web"), random(1<<20+1)).want(403, "DENIED", "peer-1: not enough disk space")
	// A body of unknown length fills the disk while it arrives.
	location := a.startUpload("shop/web") + "?digest=" + digest.FromString("").String()
	request, err := http.NewRequest("PUT", location, io.MultiReader(bytes.NewReader(random(4<<20))))
	if err != nil {
		t.Fatal(err)
	}
	if got := serve(receiver, request); got.Code != 403 || !strings.Contains(got.Body.String(), "peer-1: not enough disk space") {
		t.Errorf("got %d %s", got.Code, got.Body)
	}
	if got := receiver.Bytes("uploads"); got != 0 {
		t.Errorf("the refused upload holds %d bytes", got)
	}
	receiver.Free.Store(reserve - 1)
	a.do("POST", "/v2/shop/web/blobs/uploads/", nil).want(403, "not enough disk space")

	// One other host with space is enough, whatever its rank.
	receiver.Free.Store(registrytest.DiskSize / 2)
	c.Peers[1].Free.Store(reserve - 1)
	first := newImage(random(10), random(10), random(10), random(10), random(10), random(10))
	a.push("shop/web", "1", first)
	c.Maintain()
	wantReplicas(t, c, first, 2)

	c.Peers[2].Free.Store(reserve - 1)
	second := newImage(random(10))
	for _, blob := range second.blobs {
		a.upload("shop/web", blob).want(403, "cannot be stored on 2 hosts", "peer-2: not enough disk space", "peer-3: not enough disk space")
	}
	a.putManifest("shop/web", "1", second).want(403, "cannot be stored on 2 hosts")
	a.pull("shop/web", "1", first)
}

func TestNamespacesDoNotShareBlobs(t *testing.T) {
	c := registrytest.Start(t, 3)
	url := c.Peers[0].URL
	secret, pending := newImage(random(100)), random(100)
	admin(t, c.Peers[1]).push("bank/core", "1", secret)
	admin(t, c.Peers[1]).upload("bank/core", pending).want(201)
	bankUpload := admin(t, c.Peers[0]).startUpload("bank/core")
	shop := client{t, url, "get:shop,create:shop,list:shop"}
	shop.push("shop/web", "1", newImage())

	anonymous := client{t, url, ""}
	if got := anonymous.do("GET", "/v2/", nil).want(401, "UNAUTHORIZED").Header.Get("WWW-Authenticate"); !strings.HasPrefix(got, "Basic ") {
		t.Errorf("the challenge is %q", got)
	}
	for _, path := range []string{"/v2/bank/core/manifests/1", blobPath("bank/core", secret.blobs[1]), "/v2/bank/core/tags/list", bankUpload,
		"/v2/nowhere/core/manifests/1"} {
		shop.do("GET", path, nil).want(403, "DENIED")
	}
	shop.do("GET", strings.Replace(bankUpload, "bank/core", "shop/web", 1), nil).want(404, "BLOB_UPLOAD_UNKNOWN")
	shop.do("GET", "/v2/shop/web/blobs/uploads/"+base64.RawURLEncoding.EncodeToString([]byte("unknown-peer/1")), nil).want(404)
	shop.do("DELETE", "/v2/shop/web/manifests/1", nil).want(403)
	client{t, url, "get:shop"}.upload("shop/web", random(1)).want(403)
	shop.do("GET", "/v2/_catalog", nil).want(200, `["shop/web"]`)
	for _, blob := range [][]byte{secret.blobs[1], secret.manifest, pending} {
		mount := "/v2/shop/web/blobs/uploads/?mount=" + digest.FromBytes(blob).String()
		shop.do("POST", mount+"&from=bank/core", nil).want(202)
		shop.do("POST", mount, nil).want(202)
		shop.do("HEAD", blobPath("shop/web", blob), nil).want(404)
		borrowed := newImage(blob)
		shop.upload("shop/web", borrowed.blobs[0]).want(201)
		shop.putManifest("shop/web", "2", borrowed).want(404, "MANIFEST_BLOB_UNKNOWN")
	}

	// A layer that is hosted elsewhere needs no upload, and does not become visible.
	foreign := imageFor("amd64", func(m *ocispec.Manifest) {
		layer := descriptor("application/vnd.docker.image.rootfs.foreign.diff.tar.gzip", secret.blobs[1])
		layer.URLs = []string{"https://example.com/layer"}
		m.Layers = append(m.Layers, layer)
	})
	shop.push("shop/web", "foreign", foreign)
	shop.do("HEAD", blobPath("shop/web", secret.blobs[1]), nil).want(404)

	both := client{t, url, "get:shop,create:shop,get:bank"}
	both.do("POST", "/v2/shop/web/blobs/uploads/?from=bank/core&mount="+digest.FromBytes(secret.blobs[1]).String(), nil).want(201)
	client{t, c.Peers[2].URL, shop.token}.do("GET", blobPath("shop/web", secret.blobs[1]), nil).want(200)

	// A new namespace with the name of a deleted one inherits no uploads.
	c.Catalog.Change(func(s *registrytest.State) { s.Namespaces["bank"] = imageapi.Namespace{UID: "uid-other"} })
	admin(t, c.Peers[1]).do("HEAD", blobPath("bank/core", pending), nil).want(404)
}

// https://github.com/goharbor/harbor/issues/8717: deleting one tag deleted all tags of its image.
func TestDeleteKeepsOtherTagsAndIndexes(t *testing.T) {
	c := registrytest.Start(t, 1)
	a, index := admin(t, c.Peers[0]), newIndex()
	a.push("shop/web", "nightly", index)
	a.push("shop/web", "release", index)
	a.do("DELETE", "/v2/shop/web/manifests/nightly", nil).want(202)
	a.do("GET", "/v2/shop/web/manifests/nightly", nil).want(404, "MANIFEST_UNKNOWN")
	a.do("DELETE", "/v2/shop/web/manifests/"+index.children[0].digest().String(), nil).want(403, "part of the index")
	a.pull("shop/web", "release", index)
	a.do("DELETE", "/v2/shop/web/manifests/"+index.digest().String(), nil).want(202)
	a.push("shop/web", index.digest().String(), index)
	a.do("GET", "/v2/shop/web/manifests/release", nil).want(404)
}

func TestReferrers(t *testing.T) {
	c := registrytest.Start(t, 1)
	a, subject := admin(t, c.Peers[0]), newImage()
	path := "/v2/shop/web/referrers/" + subject.digest().String()
	a.do("GET", path, nil).want(200, `"manifests":[]`)
	signature := imageFor("", func(m *ocispec.Manifest) {
		m.Subject, m.ArtifactType, m.Annotations = new(descriptor(subject.mediaType, subject.manifest)), "text/signature", map[string]string{"a": "b"}
	})
	if got := a.push("shop/web", signature.digest().String(), signature).Header.Get("OCI-Subject"); got != subject.digest().String() {
		t.Errorf("OCI-Subject is %q", got)
	}
	a.do("GET", path, nil).want(200, signature.digest().String(), `"artifactType":"text/signature"`, `{"a":"b"}`)
	a.do("GET", path+"?artifactType=text/other", nil).want(200, `"manifests":[]`)
}

func TestPushForAnotherArchitectureWarns(t *testing.T) {
	c := registrytest.Start(t, 1)
	a := admin(t, c.Peers[0])
	if got := a.push("shop/web", "arm", imageFor("arm64", nil)).Header.Get("Warning"); !strings.Contains(got, "it is for linux/arm64") {
		t.Errorf("the warning is %q", got)
	}
	if got := a.push("shop/web", "both", newIndex()).Header.Get("Warning"); got != "" {
		t.Errorf("the warning is %q", got)
	}
}

func TestLargeLayersAreStreamed(t *testing.T) {
	const size = 64 << 20
	c := registrytest.Start(t, 2)
	chunk, digester := random(1<<20), digest.SHA256.Digester()
	var parts []io.Reader
	for range size / len(chunk) {
		parts = append(parts, bytes.NewReader(chunk))
		digester.Hash().Write(chunk)
	}
	// The upload is forwarded, stored and copied to a second host.
	location := admin(t, c.Peers[0]).startUpload("shop/web") + "?digest=" + digester.Digest().String()
	request, err := http.NewRequest("PUT", location, io.MultiReader(parts...))
	if err != nil {
		t.Fatal(err)
	}
	request.ContentLength = size
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got := serve(c.Peers[1], request)
	runtime.ReadMemStats(&after)
	if got.Code != 201 || len(c.Holders(digester.Digest())) != 2 {
		t.Fatalf("got %d %s", got.Code, got.Body)
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size/8 {
		t.Errorf("%d MiB were allocated for a layer of %d MiB", allocated>>20, size>>20)
	}
}

func TestListsAreNeverNull(t *testing.T) {
	a, i := admin(t, registrytest.Start(t, 1).Peers[0]), newImage()
	a.do("GET", "/v2/_catalog", nil).want(200, `{"repositories":[]}`)
	a.push("shop/web", i.digest().String(), i)
	a.do("GET", "/v2/shop/web/tags/list", nil).want(200, `{"name":"shop/web","tags":[]}`)
	a.push("shop/web", "1", i)
	for query, want := range map[string]string{"": `["1"]`, "?n=0": `[]`, "?last=1": `[]`} {
		a.do("GET", "/v2/shop/web/tags/list"+query, nil).want(200, `"tags":`+want)
	}
}
