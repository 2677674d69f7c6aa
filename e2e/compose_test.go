package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"shoal/internal/testkit/polling"
)

// TestCompose covers `peer up` and `peer down` on one lab. The first steps share the project store, so the first failure ends the test.
func TestCompose(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 2)
	store := newProject(t, c, "store", map[string]string{
		"compose.yaml":    "\ufeff" + strings.ReplaceAll(storeCompose, "\n", "\r\n"),
		".env":            "ANSWER='pa$$w$(ord)'\r\n",
		"site/index.html": "one",
		"password.txt":    "secret",
	})
	for _, step := range []struct {
		name string
		test func(t *testing.T, p *project)
	}{
		{"nothing changes before the confirmation", composeAsksFirst},
		{"services behave as in Compose", composeRuns},
		{"a second run writes nothing", composeWritesNothing},
		{"a change restarts only its service", composeRestartsOneService},
		{"a failure rolls the whole project back", composeRollsBack},
		{"another project is refused what the first has", composeConflicts},
		{"down keeps the volumes", composeDown},
		{"down stops a service before its dependency", composeStopsInOrder},
		{"images stay pinned, and bring volumes and health checks", composePinsImages},
		{"a URL that refuses connections is rolled back", composeAwaitsURL},
		{"a directory of manifests", upManifests},
		{"daily commands keep data and stopped services", composeDaily},
		{"a pipeline deploys with rights in one namespace", composeDeploysFromCI},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.test(t, store) }) {
			c.show(t)
			return
		}
	}
}

const storeCompose = `
x-app: &app {image: "` + testImage + `", pull_policy: never}
services:
  store_db:
    <<: *app
    entrypoint: [sh, -c, "sleep 2; exec e2e serve 5432"]
    healthcheck: {test: "e2e get http://store-db:5432/"}
    volumes: ["rows:/rows"]
    networks: [back]
  migrate:
    <<: *app
    entrypoint: [sh, -c, "e2e get http://store_db:5432/ && echo $$((1+1)) >>/rows/migrations"]
    volumes: ["rows:/rows"]
    depends_on: {store_db: {condition: service_healthy}}
    networks: [back]
  web:
    <<: *app
    command: ${WEB:-serve 8080}
    environment: [ANSWER]
    ports: ["8081:8080"]
    volumes: ["./site:/site:ro", {type: tmpfs, target: /site/cache}]
    secrets: [password]
    depends_on: {migrate: {condition: service_completed_successfully}}
    networks: [default, back]
  outsider:
    <<: *app
    environment: {MOOD: "${MOOD:-fine}"}
    volumes: ["./notes:/notes"]
volumes: {rows: {}}
secrets: {password: {file: password.txt}}
networks: {back: {}}
`

// project is a directory in which the peer's commands run.
type project struct {
	*cluster
	name, dir string
}

func newProject(t *testing.T, c *cluster, name string, files map[string]string) *project {
	t.Helper()
	p := &project{cluster: c, name: name, dir: filepath.Join(t.TempDir(), name)}
	for file, text := range files {
		p.write(t, file, text)
	}
	return p
}

func (p *project) write(t *testing.T, file, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(filepath.Join(p.dir, file)), 0o755))
	must(t, os.WriteFile(filepath.Join(p.dir, file), []byte(text), 0o644))
}

// peer runs a command on the first host, which must exit with the given code. It returns both streams.
func (p *project) peer(t *testing.T, code int, line string, env ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*soon)
	defer cancel()
	var out bytes.Buffer
	command := exec.CommandContext(ctx, tools.peer, strings.Fields(line)...)
	command.Env = append([]string{"SHOAL_DATA_DIR=" + p.Peers[0].Dir, "HOME=" + p.Dir, "TMPDIR=" + os.TempDir()}, env...)
	command.Dir, command.Stdout, command.Stderr = p.dir, &out, &out
	must(t, p.Peers[0].Host.Do(command.Start))
	if err := command.Wait(); command.ProcessState.ExitCode() != code {
		t.Fatalf("peer %s: %v, want exit code %d\n%s", line, err, code, &out)
	}
	return out.String()
}

// shell runs a script in the newest pod of a service. An older pod may still be terminating.
func (p *project) shell(t *testing.T, service, script string) string {
	t.Helper()
	pods := strings.Fields(p.kubectl(t, "get", "pods", "-n", p.name, "-l", "compose.shoal.io/service="+service, "-o", "name",
		"--sort-by=.metadata.creationTimestamp"))
	if len(pods) == 0 {
		t.Fatalf("service %s has no pod", service)
	}
	return p.kubectl(t, "exec", "-n", p.name, pods[len(pods)-1], "--", "sh", "-c", script)
}

func (p *project) generations(t *testing.T) string {
	t.Helper()
	return p.kubectl(t, "get", "replicasets", "-n", p.name, "-o", "jsonpath={range .items[*]}{.metadata.labels.compose\\.shoal\\.io/service} {end}")
}

func (p *project) serves(t *testing.T, want string) {
	t.Helper()
	for _, peer := range p.Peers {
		polling.Until(t, often, soon, "the published port responds with "+want, func(ctx context.Context) error {
			body, err := p.Outside.Fetch(ctx, "http://"+net.JoinHostPort(peer.Address, "8081"))
			if err == nil && strings.TrimSpace(body) != want {
				err = fmt.Errorf("it responds with %q", body)
			}
			return err
		})
	}
}

func composeAsksFirst(t *testing.T, p *project) {
	wants(t, p.peer(t, 0, "up --dry-run"), "create  deployment/web", "public on every node: 8081/TCP", "runs on the node of migrate")
	out := p.peer(t, 1, "up")
	wants(t, out, "use --yes")
	if strings.Contains(out, "pa$$w") {
		t.Errorf("the plan shows a value:\n%s", out)
	}
	p.write(t, "refused.yaml", `services: {web: {devices: [/dev/kvm]}, outsider: {volumes: ["/srv/notes:/more"]}}`)
	wants(t, p.peer(t, 1, "up --yes -f compose.yaml -f refused.yaml"), "services.web.devices", "x-shoal.host")
	p.refused(t, "", []string{"not found"}, "get", "namespace", p.name)
}

func composeRuns(t *testing.T, p *project) {
	wants(t, p.peer(t, 0, "up --yes"), "service/web-public: 8081/TCP on ", "Revision 1 of release store is ready.")
	p.serves(t, "web pa$$w$(ord)")
	// The migration has no retries, so it waited for the database.
	if got := p.shell(t, "store-db", "cat /rows/migrations"); got != "2\n" {
		t.Errorf("the migration wrote %q", got)
	}
	wants(t, p.shell(t, "web", "cat /site/index.html /run/secrets/password; touch /site/cache/a && e2e get http://store_db:5432/"),
		"onesecretstore-db")
	wants(t, p.shell(t, "outsider", "echo kept >/notes/a; e2e get http://web:8080/; timeout 3 e2e get http://store_db:5432/ || echo isolated"),
		"web pa", "isolated")
}

func composeWritesNothing(t *testing.T, p *project) {
	versions := func() string {
		return p.kubectl(t, "get", "deployments,jobs,services,secrets,networkpolicies", "-n", p.name,
			"-o", "jsonpath={range .items[*]}{.metadata.name}@{.metadata.resourceVersion} {end}")
	}
	before := versions()
	// As after a new checkout.
	must(t, os.Chtimes(filepath.Join(p.dir, "site/index.html"), time.Now(), time.Now().Add(time.Hour)))
	wants(t, p.peer(t, 0, "up"), "No changes")
	if after := versions(); after != before {
		t.Errorf("the objects changed from\n%s\nto\n%s", before, after)
	}
}

func composeRestartsOneService(t *testing.T, p *project) {
	p.write(t, "site/index.html", "two")
	wants(t, p.peer(t, 0, "up --yes"), "deployment/web (restarts)", "web: ./site/index.html changed", "Pushing shoal.internal/store/files-site-")
	if got := p.generations(t); got != "outsider store-db web web " {
		t.Errorf("the ReplicaSets belong to %s", got)
	}
	wants(t, p.shell(t, "web", "cat /site/index.html"), "two")
	if got := p.shell(t, "store-db", "cat /rows/migrations"); got != "2\n2\n" {
		t.Errorf("after two releases, the migration has written %q", got)
	}
}

func composeRollsBack(t *testing.T, p *project) {
	wants(t, p.peer(t, 1, "up --yes", "WEB=crash", "MOOD=bad"),
		"outsider: environment: changes MOOD", "deployment/web", "e2e: usage", "rolled back to revision 2")
	p.serves(t, "web pa$$w$(ord)")
	wants(t, p.shell(t, "outsider", "echo $MOOD; cat /notes/a"), "fine\nkept")
}

func composeConflicts(t *testing.T, first *project) {
	p := newProject(t, first.cluster, "default", map[string]string{
		"compose.yaml": `services: {a: {image: "` + testImage + `", pull_policy: never, ports: ["8081:80"]}}`,
	})
	wants(t, p.peer(t, 1, "up --yes"), "project default did not create it", "-n default")
	wants(t, p.peer(t, 1, "up --yes -p other"), "8081/TCP is taken by Service store/web-public")
}

func composeDown(t *testing.T, p *project) {
	wants(t, p.peer(t, 1, "down"), "delete  deployment/web", "use --yes")
	wants(t, p.peer(t, 0, "down --yes"), "keep    persistentvolumeclaim/rows", "Removed release store.")
	gone := func(kinds string) {
		polling.Until(t, often, soon, kinds+" are gone", func(ctx context.Context) error {
			out, err := p.try(ctx, "", tools.kubectl, "get", kinds, "-n", p.name, "-o", "name")
			if err == nil && out != "" {
				err = errors.New(out)
			}
			return err
		})
	}
	gone("deployments,jobs,services,pods")
	p.peer(t, 0, "up --yes --skip web --skip migrate --skip store_db")
	if got := p.shell(t, "outsider", "ls /notes; cat /notes/a"); got != "a\nkept\n" {
		t.Errorf("the data directory has %q", got)
	}
	wants(t, p.peer(t, 0, "down --volumes --yes"), "delete  persistentvolumeclaim/rows", "keep    persistentvolumeclaim/notes-")
	wants(t, p.peer(t, 0, "down -p store --all-volumes --yes"), "delete  persistentvolumeclaim/notes-")
	gone("pods,persistentvolumeclaims")
}

func composePinsImages(t *testing.T, first *project) {
	registry, err := first.ServeImages(0)
	must(t, err)
	t.Cleanup(func() { must(t, registry.Close()) })
	publish := func(version string) string {
		base, err := tarball.ImageFromPath(tools.image, nil)
		must(t, err)
		image, err := mutate.Config(base, v1.Config{
			Cmd: []string{"/bin/e2e", "pause"}, Env: []string{"PATH=/bin", "VERSION=" + version}, Volumes: map[string]struct{}{"/root": {}},
			Healthcheck: &v1.HealthConfig{Test: []string{"CMD-SHELL", "echo $VERSION >/tmp/checked"}, Interval: time.Second},
		})
		must(t, err)
		reference, _, err := registry.Add("pinned/app:latest", image, 0, 0)
		must(t, err)
		return reference
	}
	p := newProject(t, first.cluster, "pinned", map[string]string{"compose.yaml": `services: {app: {image: "` + publish("1") + `"}}`})
	p.peer(t, 0, "up --yes")
	wants(t, p.shell(t, "app", "echo kept >/root/a; cat /tmp/checked"), "1")
	publish("2")
	wants(t, p.peer(t, 0, "up --yes"), "No changes")
	wants(t, p.peer(t, 0, "up --yes --pull"), "restarts, with downtime")
	wants(t, p.shell(t, "app", "cat /root/a /tmp/checked"), "kept\n2")
	p.write(t, "compose.yaml", `services: {app: {image: "`+registry.Address+`/pinned/typo"}}`)
	wants(t, p.peer(t, 1, "up --yes"), "no such image", "peer image push")
}

func upManifests(t *testing.T, first *project) {
	configMap := func(name string) string { return "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: " + name + "}\n" }
	p := newProject(t, first.cluster, "blog", map[string]string{"k8s/a.yaml": configMap("a") + "---\n" + configMap("b")})
	wants(t, p.peer(t, 0, "up -f k8s --yes"), "namespace blog-k8s")
	p.write(t, "k8s/a.yaml", configMap("c")+"---\n"+configMap("Not_Valid"))
	wants(t, p.peer(t, 1, "up -f k8s --yes"), "k8s/a.yaml:5")
	p.refused(t, "", []string{"not found"}, "get", "configmap", "c", "-n", "blog-k8s")
	p.write(t, "k8s/a.yaml", configMap("a"))
	wants(t, p.peer(t, 0, "up -f k8s --yes"), "prune   configmap/b")
	p.refused(t, "", []string{"not found"}, "get", "configmap", "b", "-n", "blog-k8s")
	p.peer(t, 0, "down -f k8s --yes")
	p.refused(t, "", []string{"not found"}, "get", "configmap", "a", "-n", "blog-k8s")
}
