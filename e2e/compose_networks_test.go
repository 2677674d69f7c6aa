package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"shoal/internal/testkit/polling"
)

// networkProjects share the external network NET. Each server responds with its hostname.
var networkProjects = map[string]string{
	"infra": `
  store: {<<: *app, hostname: store, container_name: NET-db, networks: {shared: {aliases: ["${ALIAS:-rows}"]}, default: {}}}
  private: {<<: *app, hostname: private}`,
	"shop": `
  web: {<<: *app, hostname: web, networks: [shared]}`,
}

const networkCompose = `
x-app: &app {image: "` + testImage + `", pull_policy: never, command: serve 8080, stop_grace_period: 1s, deploy: {update_config: {monitor: 1s}}}
networks: {shared: {external: true, name: NET}}
services:`

// networkModel is what two projects on a network should have.
type networkModel struct {
	deployed, running map[string]bool
	alias             string
}

// next draws a step. The first two deploy the projects, in an order that the seed's parity decides.
func (m *networkModel) next(r *rand.Rand, seed uint64, step int) (project, script string) {
	projects := []string{"infra", "shop"}
	project = projects[r.IntN(2)]
	if step < len(projects) {
		project = projects[(int(seed%2)+step)%2]
	}
	switch kind := r.IntN(3); {
	case !m.deployed[project]:
		script = "compose up -d"
	case !m.running[project]:
		script = "compose start"
	case kind == 0 && project == "infra":
		m.alias = map[string]string{"rows": "cache", "cache": "rows"}[m.alias]
		script = "echo ALIAS=" + m.alias + " >.env; compose up -d"
	case kind == 1:
		script = "compose stop"
	default:
		script = "compose down"
	}
	m.deployed[project] = script != "compose down"
	m.running[project] = m.deployed[project] && script != "compose stop"
	return project, script
}

// probe returns a script that asks for the other project's names, and what it should print.
func (m *networkModel) probe(network string) (script, want string) {
	ask := func(project, service, name, server string, responds bool) {
		if !m.running[project] {
			return
		}
		get := "timeout 1 e2e get http://" + name + ":8080/ 2>/dev/null || echo none"
		script += fmt.Sprintf("echo %s; (cd %s; compose exec -T %s sh -c '%s')\n", name, project, service, get)
		want += name + " " + map[bool]string{true: server, false: "none"}[responds] + " "
	}
	for _, name := range []string{"store", network + "-db", "rows", "cache", "private"} {
		ask("shop", "web", name, "store", m.running["infra"] && (name == "store" || name == network+"-db" || name == m.alias))
	}
	for _, name := range []string{"web", network + "-shop-web-1"} {
		ask("infra", "store", name, "web", m.running["shop"])
	}
	return script, want + "exit 0"
}

// networkSteps is the length of a seed's sequence for two projects.
const networkSteps = 6

// compareNetworks plays seeded sequences for two projects on one network. After each step, both sides must resolve the same names.
func compareNetworks(t *testing.T, a *arena) {
	seeds := fixedSeeds
	if *composeSeed != 0 {
		seeds = []uint64{*composeSeed}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			s := &sequence{arena: a, name: fmt.Sprint("net", seed)}
			for i, program := range []string{filepath.Join(a.daemon.tools, "docker-compose"), a.binary + " compose"} {
				p := &project{dir: filepath.Join(t.TempDir(), s.name)}
				s.dirs[i] = p.dir
				p.writeProgram(t, "compose", "exec "+program+` "$@"`)
				for name, services := range networkProjects {
					p.write(t, name+"/compose.yaml", strings.ReplaceAll("name: NET-"+name+networkCompose+services, "NET", s.name))
				}
			}
			_, err := a.daemon.run(t.Context(), "", "docker", "network", "create", s.name)
			must(t, err)
			m := &networkModel{deployed: map[string]bool{}, running: map[string]bool{}, alias: "rows"}
			r := rand.New(rand.NewPCG(seed, 1))
			for step := range networkSteps {
				project, script := m.next(r, seed, step)
				t.Log(project+":", script)
				must(t, s.bothPrint(t.Context(), "cd "+project+"; "+script+" >&2", "exit 0"))
				probe, want := m.probe(s.name)
				polling.Until(t, often, settleLimit, "both sides resolve the names", func(ctx context.Context) error {
					return s.bothPrint(ctx, probe, want)
				})
			}
			must(t, s.bothPrint(t.Context(), "for dir in infra shop; do (cd $dir; compose down >&2); done", "exit 0"))
		})
	}
}

func (s *sequence) bothPrint(ctx context.Context, script, want string) error {
	var results, errorOutputs [2]string
	var group sync.WaitGroup
	for side := range results {
		group.Go(func() { results[side], errorOutputs[side] = s.run(ctx, side, script) })
	}
	group.Wait()
	if results != [2]string{want, want} {
		return fmt.Errorf("want:   %s\nDocker: %s\nShoal:  %s\n%s", want, results[0], results[1], strings.Join(errorOutputs[:], "\n"))
	}
	return nil
}
