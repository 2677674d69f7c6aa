package e2e

import "testing"

// composeAwaitsURL replaces a working site by one that listens only on localhost, where its health check passes.
func composeAwaitsURL(t *testing.T, first *project) {
	p := newProject(t, first.cluster, "site", map[string]string{"compose.yaml": `
services:
  web:
    image: "` + testImage + `"
    pull_policy: never
    entrypoint: [httpd, -f, -p, "${LISTEN:-8080}"]
    stop_grace_period: 1s
    ports: ["8099:9229"]
    healthcheck: {test: "nc 127.0.0.1 8080 </dev/null"}
    x-shoal: {url: "http://site.example.test", port: 8080}`})
	p.peer(t, 0, "up --yes") // although nothing listens on the debugger's port
	wants(t, p.peer(t, 1, "up --yes --timeout 10s", "LISTEN=127.0.0.1:8080"), "connection refused",
		"only on loopback (127.0.0.1:8080)", "rolled back to revision 1")
}

func composeStopsInOrder(t *testing.T, store *project) {
	p := newProject(t, store.cluster, "ordered", map[string]string{"compose.yaml": `
x-app: &app {image: "` + testImage + `", pull_policy: never, deploy: {update_config: {monitor: 1s}}}
services:
  db: {<<: *app, command: serve 8080}
  worker:
    <<: *app
    entrypoint: [sh, -c, "trap 'sleep 2; e2e get http://db:8080/ && echo flushed >/log/last; exit' TERM; sleep 999 & wait"]
    depends_on: [db]
    volumes: ["log:/log"]
volumes: {log: {}}
`})
	p.peer(t, 0, "up --yes")
	interrupted := p.script(t, `set -m; peer down --yes >out 2>&1 & until grep -q waiting out; do sleep 0.1; done; kill -INT $!; wait $! || cat out`)
	wants(t, interrupted, "waiting for deployment/worker to stop before its dependencies", "may have stopped: repeat this command")
	p.peer(t, 0, "up --yes")
	p.shell(t, "worker", "rm /log/last")
	p.peer(t, 0, "down --yes")
	p.peer(t, 0, "undo --yes")
	if got := p.shell(t, "worker", "cat /log/last"); got != "flushed\n" {
		t.Errorf("the worker's last write is %q", got)
	}
}
