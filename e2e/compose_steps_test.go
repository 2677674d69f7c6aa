package e2e

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// sequenceCompose has a service of each kind. Each start appends the image's version and the edits to a file in the service's volume, so equal
// volumes also mean that the same services were started as often, and from the same images.
//
// It avoids four of the manual's differences. The services are tied to one node (sharedVolumes), web's dependencies never change
// (changedDependencies), no volume is anonymous (anonymousVolumes), and in Docker the project has no network of its own (removedNetwork).
const sequenceCompose = `
x-server: &server
  image: REGISTRY/app:latest
  command: [sh, -c, "echo $$VERSION $$EDIT $$(cat /conf/site 2>/dev/null) >>/data/starts; echo started; exec e2e pause"]
  stop_grace_period: 2s
  deploy: {update_config: {monitor: 1s}}
  x-shoal: {host: NODE}
  NETWORK
x-task: &task {<<: *server, command: [sh, -c, "sleep 0.3; echo $$VERSION $$EDIT >>/data/starts"]}
services:
  db: {<<: *server, image: "REGISTRY/base:latest", restart: always, volumes: ["rows:/data"]}
  migrate: {<<: *task, image: "REGISTRY/base:latest", depends_on: [db], volumes: ["migrations:/data"]}
  web:
    <<: *server
    environment: [EDIT]
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: ["uploads:/data", "./conf:/conf"]
  worker: {<<: *server, environment: [EDIT], volumes: ["queue:/queue"], command: [sh, -c, "echo $$VERSION $$EDIT >>/queue/starts; exec e2e pause"]}
  renew: {<<: *task, restart: "no", environment: [EDIT], volumes: ["certificates:/data"]}
  backup: {<<: *server, image: "REGISTRY/tool:latest", profiles: [tools], volumes: ["backups:/data", "uploads:/uploads:ro"]}
volumes: {rows: {}, migrations: {}, uploads: {}, queue: {}, certificates: {}, backups: {}}
`

var (
	oneShotServices = []string{"migrate", "renew"}
	sequenceVolumes = []string{"rows", "migrations", "uploads", "queue", "certificates", "backups"}
)

// Rows of "Differences from Docker" that the sequences avoid.
const (
	sharedVolumes       = "services that share a volume are independent"
	changedDependencies = "`run` re-creates the dependencies that have changed"
	anonymousVolumes    = "`down` and `rm` abandon anonymous volumes"
	missingContainers   = "`start` and `restart` skip a service without a container, and fail if its dependency has none"
	presentLogs         = "`logs` shows only the present containers"
	removedNetwork      = "a stopped service cannot start after `down` has removed the others and the network"
)

// writtenSequences are what projects' instructions say.
var writtenSequences = []sequencePlan{
	{name: "profiles", steps: []string{"compose run --rm backup sh -c 'echo dump >/data/dump'", "compose down -v"}},
	{name: "stopped-profile", steps: []string{"compose up -d backup worker", "compose stop backup", "compose restart"}},
	{name: "pull", steps: []string{"compose up -d worker", "publish app", "compose pull; compose up -d worker"}},
	{name: "migration", steps: []string{
		"compose up -d worker", "publish app", "compose run --rm --pull always worker sh -c 'echo $VERSION'", "compose up -d worker",
	}},
	{name: "pins", steps: []string{"compose up -d worker", "publish app", "compose down", "compose up -d worker"}},
	{name: "one-shot", steps: []string{"compose up renew >&2", "compose up renew >&2"}},
	{name: "dependency", steps: []string{"compose up -d web", "compose run --rm web true"}},
	{name: "configuration", steps: []string{"compose up -d web", "echo EDIT=1 >.env", "echo 1 >conf/site; compose restart web"}},
	{name: "logs", steps: []string{"compose up -d db", "compose down -v", "compose up -d db", "compose logs db | grep -c started"}},
}

// remainingKinds has the kinds of steps that writtenSequences lack. What a seed draws depends on Docker's state, so no seed guarantees a kind.
var remainingKinds = sequencePlan{name: "remaining-kinds", steps: []string{
	"compose create db worker",
	"compose start db worker",
	"echo 3 >note; compose cp note db:/data/note",
	"compose exec -T db sh -c 'echo $VERSION $EDIT; exit 3'",
	"sed -i '/^  worker:/d' compose.yaml",
	"compose up -d --remove-orphans db",
	"compose ps --all --services | sort",
	"compose rm -sf db >&2",
}}

func TestComposeSequencesCoverEveryKind(t *testing.T) {
	t.Parallel()
	var fixed []string
	for p := range fixedPlans(remainingKinds) {
		fixed = append(fixed, p.steps...)
	}
	d := newDrawer(1, &sequence{docker: projectState{deployed: []string{"db", "migrate", "web"}}})
	for _, kind := range sequenceSteps {
		matches := regexp.MustCompile(kind.pattern).MatchString
		if !slices.ContainsFunc(fixed, matches) {
			t.Errorf("no fixed sequence has a step of the kind %q", kind.pattern)
		}
		var drawn []string
		for range 20 {
			if step := kind.draw(d); step != "" {
				drawn = append(drawn, step)
			}
		}
		if len(drawn) == 0 || slices.ContainsFunc(drawn, func(step string) bool { return !matches(step) }) {
			t.Errorf("the kind %q draws %q", kind.pattern, drawn)
		}
	}
}

// drawer draws the steps of a seed. Which steps are possible depends on Docker's state, so a seed always draws the same.
type drawer struct {
	*rand.Rand
	sequence      *sequence
	withoutWorker bool
}

func newDrawer(seed uint64, s *sequence) *drawer {
	return &drawer{Rand: rand.New(rand.NewPCG(seed, 0)), sequence: s}
}

// sequenceSteps return "" if they are not possible now.
var sequenceSteps = []struct {
	weight int
	// pattern is a regular expression that matches the steps of this kind.
	pattern string
	draw    func(*drawer) string
}{
	{8, `up -d`, (*drawer).up},
	{1, `up renew`, func(*drawer) string { return "compose up renew >&2" }},
	{2, ` create`, func(d *drawer) string { return d.compose("create", d.oneOf("", "", "--no-recreate"), d.names()) }},
	{4, ` down`, func(d *drawer) string {
		return d.compose("down", d.oneOf("", "-v"), d.oneOf("", "", "--remove-orphans"), d.names())
	}},
	{3, ` (stop|kill)`, func(d *drawer) string { return d.compose(d.oneOf("stop", "stop", "kill"), d.names()) }},
	{4, ` (re)?start\b`, (*drawer).start},
	{2, ` rm -`, func(d *drawer) string { return d.compose("rm", d.oneOf("-f", "-sf", "-fv"), d.names(), ">&2") }},
	{2, ` pull`, func(d *drawer) string { return d.compose("pull", d.names()) }},
	{3, `^publish`, func(d *drawer) string { return "publish " + d.oneOf("app", "app", "tool") }},
	{2, `>.env`, func(d *drawer) string { return fmt.Sprintf("echo EDIT=%d >.env", d.number()) }},
	{1, `compose.yaml`, (*drawer).toggleWorker},
	{2, `>conf/site`, (*drawer).editConfiguration},
	{4, `run --rm`, (*drawer).run},
	{2, `compose cp`, (*drawer).copy},
	{1, `exec -T`, func(d *drawer) string {
		return "compose exec -T " + d.oneOf("db", "web", "backup") + " sh -c 'echo $VERSION $EDIT; exit 3'"
	}},
	{1, `compose ps`, func(d *drawer) string { return "compose ps " + d.oneOf("", "--all") + " --services | sort" }},
	// Only db is never re-created: see presentLogs.
	{1, `compose logs`, func(*drawer) string { return "compose logs db | grep -c started" }},
}

func (d *drawer) next() string {
	if len(d.sequence.played) == 0 && d.IntN(3) > 0 {
		return d.compose("up -d")
	}
	var lots []func(*drawer) string
	for _, step := range sequenceSteps {
		lots = append(lots, slices.Repeat([]func(*drawer) string{step.draw}, step.weight)...)
	}
	for {
		if script := lots[d.IntN(len(lots))](d); script != "" {
			return script
		}
	}
}

func (d *drawer) oneOf(words ...string) string { return words[d.IntN(len(words))] }

// number differs in each step.
func (d *drawer) number() int { return len(d.sequence.played) + 1 }

func (d *drawer) has(service string) bool {
	return slices.Contains(d.sequence.docker.deployed, service)
}

func (d *drawer) compose(words ...string) string {
	profile := d.oneOf("compose", "compose", "compose", "compose", "compose --profile tools", "COMPOSE_PROFILES=tools compose")
	return strings.Join(strings.Fields(profile+" "+strings.Join(words, " ")), " ")
}

func (d *drawer) service() string {
	for {
		if name := d.oneOf("db", "migrate", "web", "web", "worker", "renew", "backup"); name != "worker" || !d.withoutWorker {
			return name
		}
	}
}

// names returns no, one or two services.
func (d *drawer) names() string {
	return strings.Join(slices.Compact([]string{d.service(), d.service()}[:[]int{0, 0, 0, 1, 1, 1, 2}[d.IntN(7)]]), " ")
}

func (d *drawer) up() string {
	names := d.names()
	option := d.oneOf("", "", "", "", "--no-recreate", "--remove-orphans", "--pull always", "--no-deps", "--force-recreate")
	if names == "" && option == "--no-deps" || option == "--force-recreate" && (names == "" || strings.Contains(names, "db")) {
		return ""
	}
	return d.compose("up -d", option, names)
}

// start avoids missingContainers.
func (d *drawer) start() string {
	verb, names := d.oneOf("start", "restart"), d.names()
	needed := strings.Fields(names)
	if verb == "start" && (names == "" || slices.Contains(needed, "web")) {
		needed = append(needed, "migrate")
	}
	if len(d.sequence.docker.deployed) == 0 || slices.ContainsFunc(needed, func(name string) bool { return !d.has(name) }) {
		return ""
	}
	return d.compose(verb, names)
}

// editConfiguration restarts the service at once, because an `up` would restart it only in Shoal: see sharesDirectory.
func (d *drawer) editConfiguration() string {
	if !d.has("web") {
		return ""
	}
	return fmt.Sprintf("echo %d >conf/site; compose restart web", d.number())
}

func (d *drawer) toggleWorker() string {
	d.withoutWorker = !d.withoutWorker
	if d.withoutWorker {
		return "sed -i '/^  worker:/d' compose.yaml"
	}
	return "cp with-worker.yaml compose.yaml"
}

func (d *drawer) run() string {
	service, options := d.oneOf("web", "web", "renew", "backup"), d.oneOf("", "", "--no-deps", "--pull always")
	if d.IntN(3) > 0 {
		return fmt.Sprintf("compose run --rm -T %s %s sh -c 'echo $VERSION $EDIT | tee -a /data/runs; exit %d'", options, service, d.IntN(2)*4)
	}
	return fmt.Sprintf("compose run --rm -T %s -v ./out:/out %s sh -c 'cat /data/* | wc -l >>/out/lines' && cat out/lines", options, service)
}

func (d *drawer) copy() string {
	service := d.oneOf("db", "migrate", "web", "renew", "backup")
	if d.IntN(2) == 0 {
		return fmt.Sprintf("echo %d >note; compose cp note %s:/data/note", d.number(), service)
	}
	return "compose cp " + service + ":/data/starts got && cat got"
}
