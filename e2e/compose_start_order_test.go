package e2e

import (
	"strings"
	"testing"

	"shoal/sim/lab"
)

// TestComposeStartOrder deploys the projects in which a service can start too early.
func TestComposeStartOrder(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 1)
	t.Run("a migration waits for PostgreSQL's real server", func(t *testing.T) { migratesAfterTheTemporaryServer(t, c) })
	t.Run("health checks wait for a port", func(t *testing.T) { checksWaitForAPort(t, c) })
	t.Run("a stopped service waits for the migration", func(t *testing.T) { stoppedServiceAwaitsMigration(t, c) })
}

// With a check every second, Docker itself would take the temporary server for the database.
func migratesAfterTheTemporaryServer(t *testing.T, c *cluster) {
	_, err := c.LoadPostgres(t.Context())
	must(t, err)
	p := newProject(t, c, "orders", map[string]string{"init.sql": "select pg_sleep(4); create table seeded ();", "compose.yaml": `
x-pg: &pg {image: "` + lab.PostgresImage + `", pull_policy: never}
services:
  db:
    <<: *pg
    environment: {POSTGRES_PASSWORD: secret, PGDATA: /var/lib/postgresql/data/pg, PGHOST: /tmp}
    healthcheck: {test: pg_isready, interval: 1s}
    volumes: ["rows:/var/lib/postgresql/data", "./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]
  migrate:
    <<: *pg
    entrypoint: [psql, -h, db, -U, postgres, -c, "alter table seeded rename to migrated"]
    environment: {PGPASSWORD: secret}
    depends_on: {db: {condition: service_healthy}}
    x-shoal: {job: true}
volumes: {rows: {}}`})
	p.peer(t, 0, "up --yes")
	wants(t, p.shell(t, "db", `psql -U postgres -Atc "select count(*) || ' rows' from migrated"`), "0 rows")
}

// Each check fails for good if it runs before its service has made /tmp/up, as RabbitMQ's does. The servers would not be checked for minutes
// if their ports went unnoticed.
func checksWaitForAPort(t *testing.T, c *cluster) {
	p := newProject(t, c, "checks", map[string]string{"compose.yaml": `
x-app: &app {image: "` + testImage + `", pull_policy: never, stop_grace_period: 1s, deploy: {update_config: {monitor: 1s}}}
x-test: &test "test -e /tmp/up || touch /tmp/early; test ! -e /tmp/early"
x-server: &server {<<: *app, entrypoint: [sh, -c, "sleep 3; touch /tmp/up; httpd -f -p 8123 & wait"], healthcheck: {test: *test, interval: 1h}}
services:
  server: *server
  on-host: {<<: *server, network_mode: host}
  worker:
    <<: *app
    entrypoint: [sh, -c, "sleep 1; touch /tmp/up; exec e2e pause"]
    healthcheck: {test: *test, interval: 1h, start_period: 1m, start_interval: 8s}`})
	wants(t, p.peer(t, 0, "up --yes --timeout 1m"), "is ready.")
}

func stoppedServiceAwaitsMigration(t *testing.T, c *cluster) {
	p := newProject(t, c, "stopped", map[string]string{"compose.yaml": `
x-app: &app
  {image: "` + testImage + `", pull_policy: never, stop_grace_period: 1s, volumes: ["log:/log"], deploy: {update_config: {monitor: 1s}}}
services:
  migrate: {<<: *app, entrypoint: [sh, -c, "sleep ${PAUSE}; echo migrated >>/log/order"]}
  web:
    <<: *app
    entrypoint: [sh, -c, "echo started >>/log/order; exec e2e pause"]
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {log: {}}`})
	p.peer(t, 0, "up --yes", "PAUSE=0")
	p.peer(t, 0, "stop web", "PAUSE=0")
	wants(t, p.peer(t, 0, "up --yes", "PAUSE=5"), "its new pods wait for the next run of migrate")
	p.peer(t, 0, "compose stop", "PAUSE=5")
	p.peer(t, 0, "compose up -d", "PAUSE=5") // it repeats the unchanged migration
	if got := p.shell(t, "web", "cat /log/order"); got != strings.Repeat("migrated\nstarted\n", 3) {
		t.Errorf("the order was:\n%s", got)
	}
}
