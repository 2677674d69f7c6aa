package registry_test

import (
	"testing"

	"github.com/opencontainers/go-digest"

	"shoal/internal/cputime"
	"shoal/peer/registry/registrytest"
)

// BenchmarkPush uploads a layer of 100 MB that two hosts store, without TLS. The client's CPU time is included.
func BenchmarkPush(b *testing.B) {
	c := registrytest.Start(b, 2)
	a := admin(b, c.Peers[0])
	layer := random(100_000_000)
	sum := digest.FromBytes(layer)
	b.SetBytes(int64(len(layer)))
	b.ReportAllocs()
	before := cputime.Used()
	for b.Loop() {
		a.do("PUT", a.startUpload("shop/web")+"?digest="+sum.String(), layer).want(201)
		for _, p := range c.Peers {
			if err := p.Replicas.Store.Remove(sum); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.ReportMetric(float64((cputime.Used()-before).Milliseconds())/float64(b.N), "cpu-ms/op")
}
