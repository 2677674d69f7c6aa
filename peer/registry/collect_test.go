package registry_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"shoal/internal/rules/imagename"
	"shoal/internal/scheduled"
	"shoal/mesh/membership"
	"shoal/peer/registry"
	"shoal/peer/registry/blobs"
	"shoal/peer/registry/registrytest"
	"shoal/peer/registry/retention"
	"shoal/peer/wire/imageapi"
)

// pushNewer displaces the earlier images of a repository from the newest ones.
func pushNewer(a client, repository string, layers ...[]byte) (newest image) {
	for n := range retention.Newest {
		newest = newImage(layers...)
		a.push(repository, fmt.Sprint("new-", n), newest)
	}
	return newest
}

// age runs maintenance at the start of a period, after two hours and at its end.
func age(c *registrytest.Cluster, period time.Duration) {
	c.Advance(2 * time.Hour)
	c.Maintain()
	c.Maintain()
	c.Advance(period)
	c.Maintain()
}

// https://github.com/distribution/distribution/issues/3178: collection deleted the untagged manifests of an index.
// https://github.com/distribution/distribution/issues/4939: it deleted a base layer that other images shared.
func TestCollectionKeepsIndexesAndSharedLayers(t *testing.T) {
	c := registrytest.Start(t, 3)
	a, base, own := admin(t, c.Peers[0]), random(100), random(100)
	used, old, elsewhere := newIndex(), newImage(base, own), newImage(base)
	a.push("shop/web", "used", used)
	a.push("shop/web", "old", old)
	a.push("bank/core", "1", elsewhere)
	newest := pushNewer(a, "shop/web")
	c.Catalog.Change(func(s *registrytest.State) { s.Used = []imagename.Name{{Namespace: "shop", App: "web", Tag: "used"}} })

	age(c, 23*time.Hour)
	a.do("GET", "/v2/shop/web/manifests/old", nil).want(404)
	if len(c.Holders(digest.FromBytes(own))) < 2 {
		t.Fatal("a blob was deleted before its grace period was over")
	}
	c.Advance(time.Hour)
	c.Maintain()
	if len(c.Holders(digest.FromBytes(own)))+len(c.Holders(old.digest())) != 0 {
		t.Error("the blobs of the old image are still there")
	}
	a.pull("shop/web", "used", used)
	a.pull("shop/web", "new-9", newest)
	a.pull("bank/core", "1", elsewhere)
}

// https://github.com/distribution/distribution/issues/1803: after a collection the registry still claimed to have the layers, so a second
// push of the image was incomplete.
func TestCollectionIsFollowedByAFullPush(t *testing.T) {
	c := registrytest.Start(t, 2)
	a, i := admin(t, c.Peers[0]), newImage(random(100))
	a.push("shop/web", "1", i)
	a.pull("shop/web", "1", i)
	a.do("DELETE", "/v2/shop/web/manifests/"+i.digest().String(), nil).want(202)
	age(c, 24*time.Hour)
	wantReplicas(t, c, i, 0)
	a.do("HEAD", blobPath("shop/web", i.blobs[1]), nil).want(404)
	a.push("shop/web", "1", i)
	wantReplicas(t, c, i, 2)
	a.pull("shop/web", "1", i)
}

// https://github.com/distribution/distribution/issues/3045: a collection during a push deleted the new layers.
func TestCollectionDuringAPush(t *testing.T) {
	c := registrytest.Start(t, 2)
	a, i := admin(t, c.Peers[0]), newImage(random(100), random(100))
	a.upload("shop/web", i.blobs[1]).want(201)
	c.Maintain()
	c.Advance(24*time.Hour - time.Minute)
	a.do("HEAD", blobPath("shop/web", i.blobs[1]), nil).want(200) // the client will not upload this layer again
	a.upload("shop/web", i.blobs[0]).want(201)
	a.upload("shop/web", i.blobs[2]).want(201)
	c.Advance(time.Hour)
	c.Maintain()
	a.putManifest("shop/web", "1", i).want(201)
	age(c, 48*time.Hour)
	wantReplicas(t, c, i, 2)
	a.pull("shop/web", "1", i)
}

func TestCollectionSparesWhatIsPushedMeanwhile(t *testing.T) {
	c := registrytest.Start(t, 1)
	a, index := admin(t, c.Peers[0]), newIndex()
	a.push("shop/web", "old", index)
	pushNewer(a, "shop/web")
	asked := false
	c.Catalog.Change(func(s *registrytest.State) {
		s.OnUsed = func() {
			asked = true
			a.putManifest("shop/web", "again", index).want(201)
		}
	})
	c.Advance(2 * time.Hour)
	c.Maintain()
	if !asked {
		t.Fatal("the index was no candidate")
	}
	a.pull("shop/web", "again", index)
	a.pull("shop/web", "old", index)
}

func TestDeposedLeaderCollectsNothing(t *testing.T) {
	c := registrytest.Start(t, 2)
	a, old := admin(t, c.Peers[1]), newImage(random(100))
	a.push("shop/web", "old", old)
	pushNewer(a, "shop/web")
	deposed := false
	c.Catalog.Change(func(s *registrytest.State) {
		s.OnUsed = func() {
			deposed = true
			c.Gossip(c.Peers[0], func(m *membership.Member) { m.Status = membership.Failed })
		}
	})
	c.Advance(2 * time.Hour)
	if err := c.Peers[0].Maintain(t.Context()); err != nil || !deposed {
		t.Fatalf("the image was no candidate: %v", err)
	}
	a.pull("shop/web", "old", old)
}

func TestCollectionWaitsForUnreadableShards(t *testing.T) {
	c := registrytest.Start(t, 1)
	p, i := c.Peers[0], newImage(random(100))
	admin(t, p).push("shop/web", "1", i)
	c.Catalog.Change(func(s *registrytest.State) { s.Unreadable = true })
	for range 3 {
		if err := p.Maintain(t.Context()); err == nil {
			t.Fatal("maintenance succeeded without the Images")
		}
		c.Advance(48 * time.Hour)
	}
	wantReplicas(t, c, i, 1)
}

func TestCollectionIsScheduledWork(t *testing.T) {
	c := registrytest.Start(t, 1)
	a := admin(t, c.Peers[0])
	a.push("shop/web", "old", newImage(random(100)))
	pushNewer(a, "shop/web")
	t.Setenv(scheduled.Variable, string(scheduled.Off))
	age(c, time.Hour)
	a.do("GET", "/v2/shop/web/manifests/old", nil).want(200)
	t.Setenv(scheduled.Variable, string(scheduled.On))
	age(c, time.Hour)
	a.do("GET", "/v2/shop/web/manifests/old", nil).want(404)
}

func TestCollectionGracePeriod(t *testing.T) {
	c := registrytest.Start(t, 1)
	a, i := admin(t, c.Peers[0]), newImage(random(100))
	a.push("shop/web", "1", i)
	a.do("DELETE", "/v2/shop/web/manifests/"+i.digest().String(), nil).want(202)
	c.KeepDeleted.Store(int64(72 * time.Hour))
	age(c, 71*time.Hour)
	wantReplicas(t, c, i, 1)
	if _, bytes, err := c.Peers[0].CollectNow(t.Context()); err != nil || bytes < 100 {
		t.Errorf("a full disk has freed %d bytes: %v", bytes, err)
	}
	wantReplicas(t, c, i, 0)
}

func TestCollectNowSparesRunningPushes(t *testing.T) {
	c := registrytest.Start(t, 1)
	p, a := c.Peers[0], admin(t, c.Peers[0])
	old, repushed, uploaded := newImage(random(100)), newImage(random(100)), newImage(random(100))
	a.push("shop/web", "old", old)
	a.push("shop/web", "repushed", repushed)
	newest := old
	for n := range retention.Newest {
		newest = newImage(random(100))
		a.push("shop/web", fmt.Sprint(n), newest)
	}
	c.Maintain() // its audit and repair protect nothing
	for _, blob := range uploaded.blobs {
		a.upload("shop/web", blob).want(201)
	}
	// A push has checked this layer, and is about to write its Image.
	layer := repushed.blobs[len(repushed.blobs)-1]
	promised := []imageapi.Blob{{Digest: digest.FromBytes(layer), Size: int64(len(layer))}}
	if _, err := p.Replicas.Secure(t.Context(), promised); err != nil {
		t.Fatal(err)
	}

	if images, bytes, err := p.CollectNow(t.Context()); err != nil || images != 2 || bytes < 100 {
		t.Errorf("%d images and %d bytes were deleted: %v", images, bytes, err)
	}
	if _, err := p.Replicas.Store.Keep(digest.FromBytes(old.blobs[len(old.blobs)-1])); !errors.Is(err, blobs.ErrNotFound) {
		t.Errorf("the layer of the old image: %v", err)
	}
	if _, err := p.Replicas.Store.Keep(promised[0].Digest); err != nil {
		t.Errorf("the layer of the running push: %v", err)
	}
	a.putManifest("shop/web", "uploaded", uploaded).want(201)
	a.pull("shop/web", "uploaded", uploaded)
	a.pull("shop/web", "9", newest)
}

func TestOriginsHaveOnlyWhatCanBePulled(t *testing.T) {
	c := registrytest.Start(t, 1)
	p, i := c.Peers[0], newImage(random(100))
	admin(t, p).push("shop/web", "1", i)
	origins := registry.Origins{Puller: &registry.Puller{Catalog: c.Catalog, Replicas: p.Replicas, Platform: "linux/amd64"}}
	for ref, want := range map[string]bool{
		"shoal.internal/shop/web:1": true, "shoal.internal/shop/web@" + i.digest().String(): true,
		"shoal.internal/shop/web:2": false, "docker.io/shop/web:1": false, "nginx": false,
	} {
		if origins.Has(t.Context(), ref) != want {
			t.Errorf("the registry has %s: %v", ref, !want)
		}
	}
	if err := p.Replicas.Store.Remove(digest.FromBytes(i.blobs[0])); err != nil || origins.Has(t.Context(), "shoal.internal/shop/web:1") {
		t.Errorf("an image that has lost a blob can be pulled: %v", err)
	}
}
