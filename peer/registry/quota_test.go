package registry_test

import (
	"testing"

	"github.com/opencontainers/go-digest"

	"shoal/peer/registry/registrytest"
)

func setQuota(c *registrytest.Cluster, bytes int64) {
	c.Catalog.Change(func(s *registrytest.State) { s.Quotas = map[string]int64{"shop": bytes} })
}

func TestQuotaLimitsImages(t *testing.T) {
	c := registrytest.Start(t, 2)
	setQuota(c, 100_000)
	a, base := admin(t, c.Peers[0]), random(60_000)
	first, second, large := newImage(base), newImage(base, random(10_000)), newImage(random(50_000))
	a.push("shop/web", "1", first)
	a.push("shop/job", "1", second) // a shared layer counts once
	for _, blob := range large.blobs {
		a.upload("shop/web", blob).want(201)
	}
	a.putManifest("shop/web", "1", large).want(403, "DENIED", "exceeded quota registry.shoal.io/storage of namespace shop")
	a.pull("shop/web", "1", first)
	a.push("bank/web", "1", newImage(random(200_000)))

	setQuota(c, 0)
	a.push("shop/web", "again", first)
	setQuota(c, 100_000)
	a.do("DELETE", "/v2/shop/web/manifests/"+first.digest().String(), nil).want(202)
	a.do("DELETE", "/v2/shop/job/manifests/"+second.digest().String(), nil).want(202)
	a.push("shop/web", "1", large)
}

func TestQuotaLimitsUploadsWithoutManifests(t *testing.T) {
	c := registrytest.Start(t, 2)
	setQuota(c, 500)
	a, other := admin(t, c.Peers[0]), admin(t, c.Peers[1])
	a.upload("shop/web", random(400)).want(201)
	a.do("PATCH", a.startUpload("shop/web"), random(400)).want(202)
	last := random(400)
	a.upload("shop/web", last).want(403, "DENIED", "exceeded quota")
	other.do("PATCH", a.startUpload("shop/web"), last).want(403, "DENIED", "exceeded quota")
	a.do("PUT", a.startUpload("shop/web")+"?digest="+digest.FromBytes(last).String(), last).want(403, "DENIED", "exceeded quota")
	if got := c.Peers[0].Bytes("uploads") + c.Peers[0].Bytes("blobs"); got != 800 {
		t.Errorf("the host stores %d bytes", got)
	}

	setQuota(c, 1000) // what the refused pushes left does not block an image that fits
	a.push("shop/web", "1", newImage(random(400)))

	setQuota(c, 3<<20)
	a.do("PATCH", a.startUpload("shop/web"), random(4<<20+200<<10)).want(403, "the layer alone")
	if got := c.Peers[0].Bytes("uploads"); got != 400 {
		t.Errorf("after a refusal in the middle of a layer, the uploads have %d bytes", got)
	}
}
