package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/composecmd"
	"shoal/sim/lab"
)

// TestComposeAgreesWithDocker runs Docker Compose and Shoal side by side. They must agree, except where "Differences from Docker" in the manual
// says otherwise; and each row there must be observed.
func TestComposeAgreesWithDocker(t *testing.T) {
	t.Parallel()
	wants(t, read(t, "../hack/tools/docker.sh"), "compose_version="+composecmd.DockerVersion+"\n")
	c, daemon := openBesideDocker(t)
	// The same files and edits, deployed with `peer up`. It compares what the containers see.
	t.Run("files", func(t *testing.T) {
		docker, shoal := compareWithDocker(t, c, daemon, tools.peer)
		checkShoal(t, slices.Concat(firstObservations, secondObservations), docker, shoal)
	})
	t.Run("commands", func(t *testing.T) {
		docker, shoal := compareCommands(t, c, daemon, tools.peer, commandProjects...)
		for _, scripts := range commandProjects {
			checkShoal(t, scripts.observations, docker, shoal)
		}
	})
	t.Run("networks", func(t *testing.T) { compareNetworks(t, &arena{cluster: c, daemon: daemon, binary: tools.peer}) })
	t.Run("sequences", func(t *testing.T) { compareSequences(t, newArena(t, c, daemon, tools.peer)) })
}

func openBesideDocker(t *testing.T) (*cluster, *dockerd) {
	c := openCluster(t, 2)
	return c, startDockerd(t, c.Outside)
}

func checkDocker(t *testing.T, observations []observation, docker map[string]string) {
	for _, o := range observations {
		if docker[o.name] != o.want {
			t.Errorf("%s: Docker shows %q, but the test expects %q of it", o.name, docker[o.name], o.want)
		}
	}
}

func checkShoal(t *testing.T, observations []observation, docker, shoal map[string]string) {
	for _, o := range observations {
		if (docker[o.name] == shoal[o.name]) != (o.difference == "") {
			t.Errorf("%s (listed difference: %q)\nDocker: %s\nShoal:  %s", o.name, o.difference, docker[o.name], shoal[o.name])
		} else if o.difference != "" && shoal[o.name] != o.instead {
			t.Errorf("%s: Shoal shows %q, but the manual promises %q", o.name, shoal[o.name], o.instead)
		}
	}
}

const oracleCompose = `
x-app: &app {image: "` + testImage + `", pull_policy: never, stop_grace_period: 1s}
x-script: &script {<<: *app, entrypoint: [sh, -c]}
services:
  app:
    <<: *app
    user: "1000:1000"
    mem_limit: 64m
    env_file: app.env
    environment: {INLINE: "a $$b", EMPTY: "", STEP: "${STEP}"}
    secrets: [token]
    volumes:
      - ./site:/site
      - ./app.db:/app.db
      - ./home:/root
      - ./conf.d:/conf.d
      - ./missing:/missing
      - ./key:/key:ro
      - ./app.env:/app.env:ro
      - ./static:/static:ro
      - ./data/db:/db
  backup: {<<: *app, volumes: ["./data:/src:ro", "shared:/shared"]}
  api:
    <<: *script
    command: ["httpd -f -p 8080 -h /www"]
    ports: ["${PORT}:8080"]
    volumes: ["./www:/www:ro"]
    networks: {default: {aliases: [api.example.test]}}
  replica: {<<: *app, scale: 2, volumes: ["./cache:/cache"]}
  frail: {<<: *app, scale: 2, command: serve 8080, healthcheck: {test: "test ! -e /tmp/sick", interval: 1s, retries: 1}}
  import: {<<: *script, command: ["echo run >>/runs/import; sleep 6"], volumes: ["./data/runs:/runs"]}
  worker: {<<: *script, restart: on-failure, command: ["echo run >>/runs/worker; sleep 1; test -e /runs/failed || ! touch /runs/failed"],
    volumes: ["./data/runs:/runs"]}
  crasher: {<<: *script, command: ["echo run >>/runs/crasher; test -e /runs/crashed && exec e2e pause; touch /runs/crashed; exit 1"],
    volumes: ["./data/runs:/runs"]}
secrets: {token: {file: token}}
volumes: {shared: {name: shared}}
`

const neighbourCompose = `
services:
  other: {image: "` + testImage + `", pull_policy: never, sysctls: {net.core.somaxconn: 777}, volumes: ["shared:/shared"]}
volumes: {shared: {name: shared}}
`

// observation is something that both sides are asked.
type observation struct {
	name string
	// script runs in the first container of service. look replaces both.
	service, script string
	look            func(*side) string
	// want is what Docker shows. The comparison would otherwise pass if both sides failed alike.
	want string
	// difference is the first cell of a row in the manual, and instead what Shoal shows then.
	difference, instead string
}

func (o observation) expects(seen string) bool {
	return seen == o.want || o.difference != "" && seen == o.instead
}

const (
	sharesDirectory = "a bind mount shares a directory of your machine"
	ownersOfFiles   = "secrets, configs and single `:ro` files keep their owner and mode"
)

var firstObservations = []observation{
	{name: "the environment", service: "app", script: `echo "$INLINE|${EMPTY-unset}|$QUOTED|$STEP"; id -u; id -g`, want: "a $b||x $y|1 1000 1000"},
	{
		name: "further variables", service: "app", script: `hostname | grep -cx app; env | grep -c ^KUBERNETES_SERVICE_HOST=`, want: "0 0",
		difference: "the hostname is the container's ID", instead: "1 1",
	},
	{
		name: "a writable directory with files", service: "app", want: "one 1000:1000:750 1000:1000:640",
		script: "cd /site && echo mine >own && echo mine >both && echo mine >kept && cat edited && stat -c %u:%g:%a . edited",
	},
	{name: "a writable file", service: "app", script: "echo more >>/app.db && cat /app.db", want: "rows more"},
	{name: "the owner of an empty directory", service: "app", script: "touch /root/a && stat -c %u:%g:%a /root", want: "1000:1000:700"},
	{
		name: "a private key", service: "app", script: "stat -c %u:%g:%a /key; cat /key; { echo >/key; } 2>/dev/null || echo ro",
		want: "1000:1000:600 k ro",
	},
	{
		name: "a read-only directory", service: "app", want: "1000:1000:750 0:0:755 run ro",
		script: "cd /static && stat -c %u:%g:%a . run && readlink link; touch a 2>/dev/null || echo ro",
	},
	{
		name: "a missing directory", service: "app", script: "stat -c %u:%a /missing", want: "0:755",
		difference: "only root can write to a bind mount whose directory is missing", instead: "0:777",
	},
	{
		name: "files that all may read", service: "app", script: "stat -c %u:%a /app.env /run/secrets/token", want: "1000:644 1000:600",
		difference: ownersOfFiles, instead: "0:444 0:444",
	},
	{name: "a write below another mount", service: "app", script: "echo row >/db/table && echo done", want: "done"},
	{name: "a directory around another", service: "backup", script: "cat /src/notes /src/db/table; echo mine >/shared/a", want: "notes row"},
	{
		name: "writes on the machine", want: "true", difference: sharesDirectory, instead: "false",
		look: func(s *side) string {
			_, err := os.Stat(filepath.Join(s.dir, "site/own"))
			return fmt.Sprint(err == nil)
		},
	},
	{
		name: "replicas", want: "a",
		look: func(s *side) string {
			s.exec("oracle", "replica", 0, "echo a >/cache/new")
			return s.exec("oracle", "replica", 1, "cat /cache/new 2>/dev/null || echo none")
		},
	},
	{name: "127.0.0.11", service: "app", script: "nslookup -type=a api. 127.0.0.11 | grep -c ^Name:", want: "1"},
	{name: "a bare name", service: "app", script: "e2e get http://api.:8080/; e2e get http://api.example.test.:8080/", want: "hello hello"},
	{name: "a container's name", service: "app", script: "e2e get http://oracle-api-1:8080/", want: "hello"},
	{
		name: "ping", service: "backup", script: "ping -c 1 -W 1 api >/dev/null 2>&1 && echo reply || echo none", want: "reply",
		difference: "a service's name leads to its containers", instead: "none",
	},
	{name: "a published port", look: func(s *side) string { return s.fetch(s.hosts[0], "/") }, want: "hello"},
	{
		name: "the hosts of a port", want: "1", difference: "`ports` open one host", instead: "2",
		look: func(s *side) string { return s.countHosts("/", "hello") },
	},
	{
		name: "the client's address", want: "true", difference: "a published port keeps the client's address", instead: "false",
		look: func(s *side) string {
			return fmt.Sprint(s.countHosts("/cgi-bin/client", s.clientAddress) == fmt.Sprint(len(s.hosts)))
		},
	},
	{
		name: "an unhealthy container", service: "app", want: "reached", difference: "an unhealthy container gets traffic", instead: "refused",
		script: "timeout 2 e2e get http://frail:8080/ >/dev/null 2>&1 && echo reached || echo refused",
	},
	{
		name: "a process over the memory limit", service: "app", want: "137 alive",
		script: "touch /tmp/alive; { dd if=/dev/zero of=/dev/null bs=200M count=1; } 2>/dev/null; echo $?; sleep 1; ls /tmp | grep alive",
	},
	{
		name: "a network sysctl",
		look: func(s *side) string { return s.exec("neighbour", "other", 0, "cat /proc/sys/net/core/somaxconn") }, want: "777",
	},
	{
		name: "a volume with a name", want: "mine", difference: "projects share a volume that has a `name`", instead: "none",
		look: func(s *side) string { return s.exec("neighbour", "other", 0, "cat /shared/a 2>/dev/null || echo none") },
	},
	{
		name: "another project", want: "isolated", difference: "projects are isolated from each other", instead: "hello",
		look: func(s *side) string {
			address := s.exec("oracle", "api", 0, "hostname -i")
			return s.exec("neighbour", "other", 0, "{ timeout 2 e2e get http://"+address+":8080/; } 2>/dev/null || echo isolated")
		},
	},
	{name: "an import", service: "backup", script: "cat /src/runs/import", want: "run"},
	{name: "restart: on-failure", service: "backup", script: "cat /src/runs/worker", want: "run run"},
	{
		name: "a crash", service: "backup", script: "cat /src/runs/crasher", want: "run",
		difference: "a container without `restart` stays stopped after a failure", instead: "run run",
	},
}

// secondObservations follow editOracleProject and a second `up`.
var secondObservations = []observation{
	{name: "a changed variable", service: "app", script: "echo $STEP", want: "2"},
	{
		name: "edits of a writable directory", service: "app", script: "cd /site; ls | grep -vx deleted; cat edited own kept",
		want: "both edited kept new own two mine mine",
	},
	{
		name: "a deletion outside Git, where a service writes", service: "app", script: "cat /site/deleted 2>/dev/null || echo gone",
		want: "gone", difference: sharesDirectory, instead: "one",
	},
	{name: "a file that both changed", service: "app", script: "cat /site/both", want: "two", difference: sharesDirectory, instead: "mine"},
	{name: "data after an update", service: "app", script: "cat /app.db /db/table; ls /root", want: "rows more row a"},
	{name: "a file in a directory that was empty", service: "app", script: "cat /conf.d/site.conf", want: "two"},
	{name: "a renamed service", service: "archive", script: "cat /shared/a /src/db/table", want: "mine row"},
	{
		name: "an import after an update", service: "archive", script: "cat /src/runs/import", want: "run run",
		difference: "each `up` starts a service that has exited", instead: "run",
	},
}

func writeOracleProject(t *testing.T, dir string) {
	p := &project{dir: dir}
	for file, text := range map[string]string{
		"compose.yaml": oracleCompose, "../neighbour/compose.yaml": neighbourCompose, "app.env": "QUOTED='x $y'\n", "token": "t\n", "key": "k\n",
		"app.db": "rows\n", "site/edited": "one\n", "site/both": "one\n", "site/kept": "one\n", "site/deleted": "one\n", "static/run": "",
		"data/notes": "notes\n", "cache/seed": "", "www/index.html": "hello\n",
		"www/cgi-bin/client": "#!/bin/sh\nprintf 'Content-Type: text/plain\\n\\n'; echo $REMOTE_ADDR | tr -d '[]' | sed s/::ffff://\n",
	} {
		p.write(t, file, text)
	}
	for _, name := range []string{"home", "conf.d", "data/db", "data/runs"} {
		must(t, os.Mkdir(filepath.Join(dir, name), 0o755))
	}
	must(t, os.Symlink("run", filepath.Join(dir, "static/link")))
	must(t, run(dir, "sh", "-ec", `chown -R 1000:1000 site app.db home key app.env token data/db; chown 1000:1000 static
		chmod 755 static/run www/cgi-bin/client; chmod 750 site static; chmod 640 site/edited; chmod 700 home; chmod 600 key token`))
}

func editOracleProject(t *testing.T, dir string) {
	p := &project{dir: dir}
	p.write(t, "compose.yaml", strings.Replace(oracleCompose, "  backup:", "  archive:", 1))
	for _, file := range []string{"site/edited", "site/both", "site/new", "conf.d/site.conf"} {
		p.write(t, file, "two\n")
	}
	must(t, os.Remove(filepath.Join(dir, "site/deleted")))
}

// side is Docker or Shoal, with its own copy of the project.
type side struct {
	ctx       context.Context
	dir, port string
	// hosts are the addresses that may serve the published port, and client is another host.
	hosts         []string
	client        *lab.Host
	clientAddress string

	up  func(dir string) (string, error)
	run func(project, service string, replica int, script string) (string, error)
}

// exec returns the words that a script prints, and its error if it prints none.
func (s *side) exec(project, service string, replica int, script string) string {
	out, err := s.run(project, service, replica, script+"\nexit 0")
	if err != nil {
		return err.Error()
	}
	return strings.Join(strings.Fields(out), " ")
}

func (s *side) fetch(host, path string) string {
	ctx, cancel := context.WithTimeout(s.ctx, requestTimeout)
	defer cancel()
	body, err := s.client.Fetch(ctx, "http://"+net.JoinHostPort(host, s.port)+path)
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(body)
}

func (s *side) countHosts(path, want string) string {
	return fmt.Sprint(len(slices.DeleteFunc(slices.Clone(s.hosts), func(host string) bool { return s.fetch(host, path) != want })))
}

func (s *side) observe(observations []observation, into map[string]string) {
	for _, o := range observations {
		if o.look != nil {
			into[o.name] = o.look(s)
		} else {
			into[o.name] = s.exec("oracle", o.service, 0, o.script)
		}
	}
}

// oracleSettle is how long a side gets for what must not happen: the import takes 6 s, and would be restarted within a second.
const oracleSettle = 9 * time.Second

// deploy runs `up` in the directories at once. A failure shows in the observations, so that a client with a planted bug can be compared too.
func (s *side) deploy(t *testing.T, step int, dirs ...string) string {
	(&project{dir: s.dir}).write(t, ".env", fmt.Sprintf("STEP=%d\nPORT=%s\n", step, s.port))
	outputs := make([]string, len(dirs))
	var group sync.WaitGroup
	for i, dir := range dirs {
		group.Go(func() {
			var err error
			if outputs[i], err = s.up(filepath.Join(s.dir, dir)); err != nil {
				t.Log(err)
			}
		})
	}
	group.Wait()
	return outputs[0]
}

// play returns the observations by name, and the output of the second `up`.
func (s *side) play(t *testing.T) (map[string]string, string) {
	seen := map[string]string{}
	s.deploy(t, 1, ".", "../neighbour")
	s.exec("oracle", "frail", 0, "touch /tmp/sick")
	s.exec("oracle", "frail", 1, "touch /tmp/sick")
	time.Sleep(oracleSettle) // wall time: the services run for as long under both engines
	s.observe(firstObservations, seen)
	s.exec("oracle", "frail", 0, "rm /tmp/sick")
	s.exec("oracle", "frail", 1, "rm /tmp/sick")
	editOracleProject(t, s.dir)
	out := s.deploy(t, 2, ".")
	time.Sleep(time.Second) // wall time: Docker returns when the containers are started
	s.observe(secondObservations, seen)
	return seen, out
}

func compareWithDocker(t *testing.T, c *cluster, daemon *dockerd, binary string) (docker, shoal map[string]string) {
	ctx := t.Context()
	outside := hostAddress(t, c.Outside)
	sides := []*side{{
		port: "8082", hosts: []string{outside}, client: c.Peers[0].Host, clientAddress: c.Peers[0].Address,
		up: func(dir string) (string, error) {
			return daemon.run(ctx, dir, "docker-compose", "up", "--detach", "--remove-orphans")
		},
		run: func(project, service string, replica int, script string) (string, error) {
			return daemon.run(ctx, "", "docker", "exec", fmt.Sprintf("%s-%s-%d", project, service, replica+1), "sh", "-c", script)
		},
	}, {
		port: "8081", hosts: []string{c.Peers[0].Address, c.Peers[1].Address}, client: c.Outside, clientAddress: outside,
		up: func(dir string) (string, error) {
			return runProgram(ctx, c.Peers[0].Host, dir, c.clientEnv(), binary, "up", "--yes", "--no-rollback", "--timeout=90s",
				"--allow=file-conflict", "--allow=empty-volume") // for the file that both sides edit, and the volume with a name
		},
		run: func(project, service string, replica int, script string) (string, error) {
			pods, err := c.livePods(ctx, project, service)
			if replica >= len(pods) {
				return "", errors.Join(err, fmt.Errorf("%s has %d pods", service, len(pods)))
			}
			return c.try(ctx, "", tools.kubectl, "exec", "-n", project, pods[replica], "--", "sh", "-c", script)
		},
	}}
	seen, outputs := make([]map[string]string, len(sides)), make([]string, len(sides))
	var group sync.WaitGroup
	for i, s := range sides {
		s.ctx = ctx
		s.dir = filepath.Join(t.TempDir(), "oracle")
		writeOracleProject(t, s.dir)
		group.Go(func() { seen[i], outputs[i] = s.play(t) })
	}
	group.Wait()
	checkDocker(t, slices.Concat(firstObservations, secondObservations), seen[0])
	if binary == tools.peer {
		wants(t, outputs[1], "is ready.", "/site/both: changed both", "/site/deleted: not in the source", "services.import: exited with 0")
		pods, err := c.livePods(ctx, "oracle", "import")
		must(t, err)
		wants(t, c.says(t, "why", "-n", "oracle", "pod/"+pods[0]), "has completed")
	}
	return seen[0], seen[1]
}

func hostAddress(t *testing.T, host *lab.Host) (address string) {
	must(t, host.Do(func() error {
		link, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		addresses, err := link.Addrs()
		if len(addresses) > 0 {
			address, _, _ = strings.Cut(addresses[0].String(), "/")
		}
		return err
	}))
	return address
}

// livePods returns the names of a service's pods that are not being deleted.
func (c *cluster) livePods(ctx context.Context, namespace, service string) (names []string, err error) {
	list, err := c.client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: "compose.shoal.io/service=" + service})
	if err != nil {
		return nil, err
	}
	for _, pod := range list.Items {
		if pod.DeletionTimestamp == nil {
			names = append(names, pod.Name)
		}
	}
	return names, nil
}
