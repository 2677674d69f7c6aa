package up

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/releases"
	"shoal/peer/apps/release/composediff"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

const plannedProject = `
name: shop
services:
  web:
    image: nginx:1
    command: [serve]
    environment: {SAME: "1", KEY: old-value, GONE: ""}
    volumes: ["./site:/html:ro", "./nginx.conf:/etc/nginx.conf:ro"]
    deploy: {replicas: 2}
  db:
    image: postgres:16
    volumes: ["rows:/rows"]
volumes: {rows: }
`

// checkout is a Compose project on this machine, and the manifests that were last deployed from it.
type checkout struct {
	*testing.T
	dir      string
	deployed []manifest.Object
}

func newCheckout(t *testing.T) *checkout {
	c := &checkout{T: t, dir: t.TempDir()}
	for _, name := range []string{"site/index.html", "site/old.html", "site/css/main.css", "nginx.conf"} {
		c.write(name, "first")
	}
	c.write("compose.yaml", plannedProject)
	return c
}

func (c *checkout) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *checkout) write(name, text string) {
	file := filepath.Join(c.dir, name)
	c.must(os.MkdirAll(filepath.Dir(file), 0o755))
	c.must(os.WriteFile(file, []byte(text), 0o644))
}

func (c *checkout) edit(pairs ...string) {
	c.write("compose.yaml", strings.NewReplacer(pairs...).Replace(plannedProject))
}

// convert returns the manifests as `peer up` sends them.
func (c *checkout) convert() []manifest.Object {
	options, err := (&Project{File: []string{c.dir}}).LoadOptions()
	c.must(err)
	project, _, err := load.Project(c.Context(), options)
	c.must(err)
	set := &imageSet{flags: &Command{}, target: &target{namespace: "shop"}, project: project, sources: composediff.Sources{}}
	set.next.Images = map[string]pinned{}
	defer func() { c.must(set.close()) }()
	in := compose.Input{Project: project}
	in.Uploads, err = set.pack(c.Context(), compose.Convert(in).Uploads)
	c.must(err)
	result := compose.Convert(in)
	c.must(result.Err())
	set.noteSecrets(result)
	decode := func(objects ...compose.Object) []manifest.Object {
		var all []json.RawMessage
		for _, o := range objects {
			data, err := o.Manifest()
			c.must(err)
			all = append(all, data)
		}
		return decodeObjects(all)
	}
	objects := decode(result.Objects...)
	if secret := composediff.SourcesSecret("shop", c.deployed, objects, set.sources); secret != nil {
		objects = append(objects, decode(compose.Object{Object: secret})...)
	}
	return objects
}

// deploy returns the printed plan, without its indentation.
func (c *checkout) deploy(readable func(manifest.Object) bool) string {
	next, plan := c.convert(), &releaseapi.Result{}
	for _, o := range next {
		var old manifest.Object
		if i := slices.IndexFunc(c.deployed, func(other manifest.Object) bool { return other.Ref() == o.Ref() }); i >= 0 {
			old = c.deployed[i]
		}
		plan.Changes = append(plan.Changes, manifest.Compare(old.Unstructured, o.Unstructured))
	}
	for _, o := range c.deployed {
		if !slices.ContainsFunc(next, func(other manifest.Object) bool { return other.Ref() == o.Ref() }) {
			plan.Changes = append(plan.Changes, releaseapi.Change{Ref: o.Ref(), Action: releaseapi.Prune})
		}
	}
	composediff.Describe(plan.Changes, c.deployed, next, readable)
	c.deployed = next
	var text strings.Builder
	releases.PrintPlan(&text, plan)
	var lines []string
	for line := range strings.Lines(text.String()) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return strings.Join(lines, "\n")
}

func everything(manifest.Object) bool { return true }

func TestPlansSpeakCompose(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*checkout)
		want   []string
	}{
		"files of a directory": {func(c *checkout) {
			c.write("site/index.html", "second")
			c.write("site/css/print.css", "")
			c.must(os.Remove(filepath.Join(c.dir, "site/old.html")))
		}, []string{"update deployment/web (restarts)\nweb: ./site/old.html removed from the project\nweb: ./site/index.html changed\n" +
			"web: ./site/css/print.css added\n1 supporting object changes too"}},
		"a single file": {func(c *checkout) { c.write("nginx.conf", "second") }, []string{"(restarts)\nweb: ./nginx.conf changed\n3 supporting"}},
		"many files": {func(c *checkout) {
			for i := range 20 {
				c.write(fmt.Sprintf("site/%02d.html", i), "")
			}
		}, []string{"web: ./site/05.html added\nweb: 14 more changes in ./site\n"}},
		"variables": {func(c *checkout) { c.edit(`old-value, GONE: ""`, `new-value, EMPTY: ""`) },
			[]string{"(restarts)\nweb: environment: adds EMPTY; changes KEY; removes GONE\n2 supporting"}},
		"image, command and replicas": {func(c *checkout) { c.edit("nginx:1", "nginx:2", "[serve]", "[run]", "replicas: 2", "replicas: 3") },
			[]string{"web: scales from 2 to 3\nweb: command changed\nweb: the image is now nginx:2\n1 supporting"}},
		"a new volume": {func(c *checkout) { c.edit(`"rows:/rows"`, `"rows:/rows", "./uploads:/uploads"`) },
			[]string{"db: mounts ./uploads at /uploads\n", "\nvolume ./uploads\n"}},
		"another volume": {func(c *checkout) { c.edit("rows:/", "new:/", "{rows: }", "{new: }") },
			[]string{"db: mounts new at /rows, in place of rows"}},
		"a port and a URL": {func(c *checkout) {
			c.edit("    command:", "    ports: [8080:80]\n    x-shoal: {url: http://shop.example}\n    command:")
		},
			[]string{"web: publishes 8080/TCP", "web: serves shop.example/"}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCheckout(t)
			c.deploy(everything)
			test.change(c)
			plan := c.deploy(everything)
			for _, want := range test.want {
				if !strings.Contains(plan, want) {
					t.Errorf("the plan lacks %q:\n%s", want, plan)
				}
			}
			for _, unwanted := range []string{"spec.", "secret/", "-value"} {
				if strings.Contains(plan, unwanted) {
					t.Errorf("the plan has %q:\n%s", unwanted, plan)
				}
			}
			if again := c.deploy(everything); !strings.HasSuffix(again, " unchanged") || strings.Contains(again, "\n") {
				t.Errorf("the next plan is:\n%s", again)
			}
		})
	}
}

func TestPlansRevealNoUnreadableSecret(t *testing.T) {
	c := newCheckout(t)
	c.deploy(everything)
	c.write("site/index.html", "second")
	c.edit("old-value", "new-value")
	plan := c.deploy(func(o manifest.Object) bool { return o.Kind() != manifest.Secret })
	if !strings.Contains(plan, "web: environment changed\nweb: the content of /html changed\n") {
		t.Error(plan)
	}
}

// A release of version 0.4 has no sources. They must not make an unchanged project a new revision.
func TestSourcesAreNoChangeByThemselves(t *testing.T) {
	c := newCheckout(t)
	c.deploy(everything)
	c.deployed = slices.DeleteFunc(c.deployed, func(o manifest.Object) bool { return strings.HasSuffix(o.GetName(), "-sources") })
	if plan := c.deploy(everything); strings.Contains(plan, "\n") {
		t.Errorf("the plan of an unchanged project is:\n%s", plan)
	}
	c.write("site/index.html", "second")
	if plan := c.deploy(everything); !strings.Contains(plan, "web: ./site changed\n") {
		t.Error(plan)
	}
}

func TestPlansNameOnlyWhatChanged(t *testing.T) {
	const project = `
name: shop
services:
  seed: {image: busybox, command: [first], networks: [app]}
  web: {image: nginx, networks: [app], depends_on: {seed: {condition: service_completed_successfully}}}
networks: {app: {}}`
	for name, test := range map[string]struct {
		edit []string
		want string
	}{
		"a Job":         {[]string{"first", "second"}, "update deployment/web\nweb: its pods keep running during the next run of seed\n"},
		"the service":   {[]string{"image: nginx", "image: nginx, user: '7'"}, "web: its new pods wait for the next run of seed\n"},
		"a dependency":  {[]string{"successfully}", "successfully, required: false}"}, "web: depends_on changed"},
		"a network":     {[]string{"{app: {}}", "{app: {name: infra}}"}, "service/network-app\nnetwork infra: the shared names changed\n"},
		"a new network": {[]string{"app", "back"}, "network shop_back: shares the services' names with the projects that join it\n"},
		"the strategy":  {[]string{"image: nginx", "image: nginx, x-shoal: {rolling: false}"}, "web: updates now stop the old pods first\n"},
		"follow_data":   {[]string{"image: nginx", "image: nginx, x-shoal: {follow_data: false}"}, "web: no longer follows the project's data\n"},
		"prefer_same_node": {
			[]string{"image: nginx", "image: nginx, x-shoal: {prefer_same_node: true}"},
			"web: connections now prefer a replica on the caller's node\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCheckout(t)
			c.write("compose.yaml", project)
			c.deploy(everything)
			c.write("compose.yaml", strings.NewReplacer(test.edit...).Replace(project))
			plan := c.deploy(everything)
			misleads := strings.Contains(plan, "\n: ") || strings.Contains(plan, "depends_on") && name != "a dependency"
			if !strings.Contains(plan, test.want) || misleads {
				t.Errorf("the plan is:\n%s\nwant %q", plan, test.want)
			}
		})
	}
}
