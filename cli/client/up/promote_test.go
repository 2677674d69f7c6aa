package up

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/cli/client/compose"
	"shoal/cli/client/images"
	"shoal/peer/registry/registrytest"
)

func digestOf(image compose.Image) string {
	_, digest, _ := strings.Cut(image.Reference, "@")
	return digest
}

func TestPromotionCopiesTheTestedImages(t *testing.T) {
	staging, host := newLaptop(t), otherRegistry(t, "")
	staging.write("bin/podman", builderScript)
	t.Setenv("PATH", filepath.Join(staging.dir, "bin")+string(os.PathListSeparator)+os.Getenv("PATH"))
	both := func(s *registrytest.State) { s.Platforms = []string{"linux/amd64", "linux/arm64"} }
	staging.cluster.Catalog.Change(both)
	staging.willBuild("amd64", "amd64")
	staging.willBuild("arm64", "arm64")
	publish(host+"/db:1", "amd64", "")
	services := fmt.Sprintf(`web: {build: .}, db: {image: "%s/db:1", pull_policy: always}`, host)
	staging.write("compose.yaml", "services: {"+services+"}")
	tested, _ := staging.up(Command{Builder: "podman"})
	from := &promotion{name: "staging", pins: staging.prepare(Command{}).last.Images, registry: must(images.New(staging.target.cluster.Config))}

	publish(host+"/db:1", "amd64", "") // the tag has moved since the test
	publish(host+"/backup:1", "amd64", "")
	production := newLaptop(t) // another cluster
	production.promotion = from
	production.write("compose.yaml", fmt.Sprintf(`services: {%s, backup: {image: "%s/backup:1"}}`, services, host))
	production.wantFinding(Command{}, "backup:1: staging does not run this image")
	for _, want := range []int{3, 0} {
		promoted, pushes := production.up(Command{})
		for _, name := range []string{"web", "db"} {
			if image := promoted[name]; pushes != want || digestOf(image) != digestOf(tested[name]) || !production.has(image.Reference) {
				t.Errorf("after %d pushes, %s is %s; staging has %s", pushes, name, image.Reference, tested[name].Reference)
			}
		}
	}

	production.write("compose.yaml", "services: {worker: {build: .}}")
	production.wantRefusal(Command{}, "services.worker.build: staging has no build of this service")
	production.write("compose.yaml", "services: {"+services+"}")
	production.cluster.Catalog.Change(func(s *registrytest.State) { s.Platforms = []string{"linux/amd64", "linux/riscv64"} })
	production.wantRefusal(Command{}, "the image of staging is for amd64, arm64, but the nodes are linux/amd64, linux/riscv64")
}

func TestImagesOfAnotherNamespaceAreCopied(t *testing.T) {
	l := newLaptop(t)
	host := strings.TrimPrefix(l.cluster.Peers[0].URL, "http://")
	push := func() string {
		return "shoal.internal" + strings.TrimPrefix(publish(host+"/bank/web:1", "amd64", registrytest.Admin), host)
	}
	first := push()
	l.write("compose.yaml", "services: {web: {image: shoal.internal/bank/web:1}}")
	l.up(Command{CopyImages: copyNone}) // as version 0.5 left it
	if got, pushes := l.up(Command{}); got["web"].Reference != first || pushes != 0 {
		t.Errorf("an unchanged project has %s after %d pushes", got["web"].Reference, pushes)
	}
	second := compose.Image{Reference: push()}
	copied, _ := l.up(Command{})
	if web := copied["web"]; !strings.HasPrefix(web.Reference, "shoal.internal/shop/") || digestOf(web) != digestOf(second) || !l.has(web.Reference) {
		t.Errorf("the new image is %s, want a copy of %s", web.Reference, second.Reference)
	}
	l.cluster.Catalog.Change(func(s *registrytest.State) { delete(s.Namespaces, "bank") })
	if got, _ := l.up(Command{}); got["web"].Reference != copied["web"].Reference {
		t.Errorf("without the other namespace, the image is %s", got["web"].Reference)
	}
	l.wantFinding(Command{}, "the release keeps its copy")
}
