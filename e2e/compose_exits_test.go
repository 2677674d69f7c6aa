package e2e

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
)

// Each service but db adds a row to the table runs when it starts.
const exitsCompose = `
x-pg: &pg {image: "` + lab.PostgresImage + `", pull_policy: never, stop_grace_period: 2s}
x-task: &task
  <<: *pg
  entrypoint: [sh, -c, 'psql -qc "insert into runs values (''$$0'')" && eval "$$1"']
  environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: secret, PGCONNECT_TIMEOUT: 8}
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *pg
    restart: always
    environment: {POSTGRES_PASSWORD: secret, PGDATA: /var/lib/postgresql/data/pg, PGHOST: /tmp}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s}
    volumes: ["rows:/var/lib/postgresql/data"]
  seed:
    <<: *task
    restart: "no"
    command: [seed, "psql -qc 'drop table if exists orders; create table orders (n int)' && echo seeded ${V:-1}"]
  pair: {<<: *task, scale: 2, command: [pair, "true"]}
  each: {<<: *task, command: [each, "true"], deploy: {mode: global, update_config: {monitor: 1s}}}
  long: {<<: *task, restart: "no", command: [long, "trap 'exit 0' TERM INT; while :; do sleep 1 & wait; done"]}
  late: {<<: *task, profiles: [late], restart: "no", command: [late, "while psql -c '' ; do sleep 1; done"]}
  bad: {<<: *task, profiles: [bad], restart: "no", command: [bad, "until psql -Atc 'table runs' | grep -c seed | grep -q 4; do sleep 1; done; false"],
    deploy: {update_config: {monitor: 2m}}}
volumes: {rows: {}}
`

// exitsLab runs the database on the first node, and starts the other services on victim.
type exitsLab struct {
	*project
	victim *lab.Peer
	runs   map[string]int
}

// TestFinishedServicesStayFinished has a seed that drops a table. The steps share the project, so the first failure ends the test.
func TestFinishedServicesStayFinished(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 3)
	_, err := c.LoadPostgres(t.Context())
	must(t, err)
	l := &exitsLab{newProject(t, c, "orders", map[string]string{"compose.yaml": exitsCompose}), c.Peers[1], map[string]int{}}
	for _, step := range []struct {
		name string
		test func(*testing.T)
	}{
		{"the first run", l.deploy}, {"a network cut", l.cut}, {"a power cut before the exit is reported", l.powerCut}, {"a drain", l.drain},
		{"a rollback", l.rollBack},
	} {
		if !t.Run(step.name, step.test) {
			c.show(t)
			return
		}
	}
}

func (l *exitsLab) sql(t *testing.T, statement string) string {
	t.Helper()
	return strings.TrimSpace(l.shell(t, "db", `psql -U postgres -qAtc "`+statement+`"`))
}

// on runs a command while new pods can only go to one node.
func (l *exitsLab) on(t *testing.T, node *lab.Peer, line string) {
	t.Helper()
	l.kubectl(t, "cordon", "-l", corev1.LabelHostname+"!="+node.Name)
	l.peer(t, 0, line)
	l.kubectl(t, "uncordon", "-l", corev1.LabelHostname)
}

func (l *exitsLab) await(t *testing.T, what string, is func(*corev1.Pod) bool, services ...string) {
	t.Helper()
	polling.Until(t, often, 2*soon, strings.Join(services, ", ")+" "+what, func(context.Context) error {
		for _, service := range services {
			pods := l.readyOrNot(t, l.name, composepod.ServiceLabel+"="+service)
			if len(pods) == 0 || slices.ContainsFunc(pods, func(pod corev1.Pod) bool { return !is(&pod) }) {
				return fmt.Errorf("%s has the pods %+v", service, pods)
			}
		}
		return nil
	})
}

func isBuried(pod *corev1.Pod) bool { return exits.IsTombstone(pod) && exits.IsFinal(pod) }

// started counts the runs that the user has asked for, and fills the table that the seed has emptied.
func (l *exitsLab) started(t *testing.T, services ...string) {
	t.Helper()
	for _, service := range services {
		l.runs[service]++
	}
	l.await(t, "has finished", func(pod *corev1.Pod) bool { return exits.IsFinal(pod) && !exits.IsTombstone(pod) }, "seed")
	polling.Until(t, often, soon, "the services have run", func(context.Context) error { return l.checkRuns(t) })
	l.sql(t, "insert into orders select generate_series(1, 1000)")
}

func (l *exitsLab) checkRuns(t *testing.T) error {
	got := map[string]int{}
	for service := range strings.FieldsSeq(l.sql(t, "table runs")) {
		got[service]++
	}
	if !maps.Equal(got, l.runs) {
		return fmt.Errorf("the runs are %v, want %v", got, l.runs)
	}
	return nil
}

func (l *exitsLab) wantNothingRepeated(t *testing.T) {
	t.Helper()
	polling.Throughout(t, time.Second, 5*time.Second, "no service runs again", func() error { return l.checkRuns(t) })
	if rows := l.sql(t, "select count(*) from orders"); rows != "1000" {
		t.Errorf("%s of 1000 rows are left", rows)
	}
}

func (l *exitsLab) wantState(t *testing.T, service, want string) {
	t.Helper()
	wants(t, l.peer(t, 0, "compose --profile late ps -a "+service), want)
}

func (l *exitsLab) deploy(t *testing.T) {
	l.on(t, l.Peers[0], "up --yes db")
	l.sql(t, "create table runs (service text)")
	l.on(t, l.victim, "up --yes")
	l.started(t, "seed", "pair", "pair", "each", "each", "each", "long")
	l.await(t, "have finished", exits.IsFinal, "pair", "each")
}

func (l *exitsLab) cut(t *testing.T) {
	must(t, l.victim.Host.SetConnected(false))
	l.await(t, "are tombstones", isBuried, "seed", "pair")
	l.wantNothingRepeated(t)
	must(t, l.victim.Host.SetConnected(true))
	l.nodeIs(t, l.victim.Name, corev1.ConditionTrue)
	l.await(t, "has kept running", ready, "long")
	l.wantNothingRepeated(t)

	l.wantState(t, "seed", "Exited (0) ")
	wants(t, l.peer(t, 0, "up --yes"), "No changes", "services.seed: exited with 0")
	wants(t, l.peer(t, 0, "compose logs seed"), "seeded 1")
	wants(t, l.peer(t, 0, "why -n orders deployment/seed"), "is not restarted")
}

func (l *exitsLab) powerCut(t *testing.T) {
	l.on(t, l.victim, "compose up -d seed late")
	l.started(t, "seed", "late")
	late := l.readyOrNot(t, l.name, composepod.ServiceLabel+"=late")[0]
	must(t, l.victim.Host.SetConnected(false))
	polling.Until(t, often, soon, "late exits without the database", func(context.Context) error {
		for entry := range strings.Lines(read(t, l.victim.Dir+"/node/exits")) {
			if strings.Contains(entry, string(late.UID)) && strings.Contains(entry, string(exits.Condition)) {
				return nil
			}
		}
		return errNotYet
	})
	must(t, losePower(l.victim))
	must(t, l.victim.Host.SetConnected(true))
	l.back(t, l.victim)
	l.await(t, "are tombstones", isBuried, "seed", "late", "long")
	l.wantNothingRepeated(t)
	l.wantState(t, "late", "Exited (0) ")
	l.wantState(t, "long", ", interrupted")
}

func (l *exitsLab) drain(t *testing.T) {
	l.on(t, l.victim, "compose up -d seed long")
	l.started(t, "seed", "long")
	l.kubectl(t, "drain", l.victim.Name, "--ignore-daemonsets", "--delete-emptydir-data", "--pod-selector", composepod.ProjectLabel)
	l.await(t, "are tombstones", isBuried, "seed", "long")
	l.wantNothingRepeated(t)
	l.wantState(t, "long", "Exited (0), interrupted")
	wants(t, l.peer(t, 0, "why -n orders deployment/long"), "was interrupted, and is not restarted")
}

// The changed seed runs once. Neither the release nor its rollback repeats the old seed, or the interrupted service.
func (l *exitsLab) rollBack(t *testing.T) {
	wants(t, l.peer(t, 1, "compose up -d seed bad", "V=2"), "rolled back")
	l.runs["seed"]++
	l.runs["bad"]++
	polling.Throughout(t, time.Second, 5*time.Second, "no service runs again", func() error { return l.checkRuns(t) })
	l.wantState(t, "seed", "Stopped")
}
