package e2e

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestComposeOracleFindsPlantedBugs shows that each comparison of TestComposeAgreesWithDocker notices a client that does something wrong.
func TestComposeOracleFindsPlantedBugs(t *testing.T) {
	t.Parallel()
	c, daemon := openBesideDocker(t)
	t.Run("files", func(t *testing.T) { findsConversionBugs(t, c, daemon) })
	t.Run("pipes", func(t *testing.T) {
		client := plantedClient(t, `case $2 in exec) peer "$@" | head -c 500000; exit 0;; esac`)
		docker, shoal := compareCommands(t, c, daemon, client, pipesProject)
		wantDifferences(t, docker, shoal, "up for pipes", "a full disk", "slow ends")
	})
	t.Run("sequences", func(t *testing.T) { findsCommandBugs(t, c, daemon) })
}

// plantedClient returns a client that first runs a script with its arguments. Unless the script exits, the peer under test gets them next.
func plantedClient(t *testing.T, script string) string {
	p := &project{dir: t.TempDir()}
	p.writeProgram(t, "peer", "peer() { "+tools.peer+` "$@"; }`+"\n"+script+"\nexec "+tools.peer+` "$@"`)
	return filepath.Join(p.dir, "bin", "peer")
}

// wantDifferences checks that the named observations differ. The control must agree, which proves that the project has run at all.
func wantDifferences(t *testing.T, docker, shoal map[string]string, control string, names ...string) {
	t.Helper()
	if docker[control] != shoal[control] {
		t.Errorf("%s has no planted bug, but differs\nDocker: %s\nShoal:  %s", control, docker[control], shoal[control])
	}
	for _, name := range names {
		if docker[name] == shoal[name] {
			t.Errorf("%s: both sides show %q", name, docker[name])
		}
	}
}

// findsConversionBugs plants each bug as an edit of the Compose file, which only Shoal's side gets.
func findsConversionBugs(t *testing.T, c *cluster, daemon *dockerd) {
	var names, edits []string
	for name, edit := range map[string]string{
		"a writable directory with files": `s|./site:/site$|&:ro|`,
		"a writable file":                 `s|./app.db:/app.db$|&:ro|`,
		"a private key":                   `s|/key:ro|/key|`,
		"a bare name":                     `/aliases:/d`,
		"a network sysctl":                `s|somaxconn: 777|somaxconn: 778|`,
		"an import":                       `s|echo run >>/runs/import|echo twice twice >>/runs/import|`,
	} {
		names = append(names, name)
		edits = append(edits, "-e '"+edit+"'")
	}
	docker, shoal := compareWithDocker(t, c, daemon, plantedClient(t, "sed -i "+strings.Join(edits, " ")+" compose.yaml"))
	wantDifferences(t, docker, shoal, "the environment", names...)
}

// findsCommandBugs plants a bug for each thing that a sequence compares. Each bug must show in the last step of its sequence, and no earlier.
func findsCommandBugs(t *testing.T, c *cluster, daemon *dockerd) {
	client := plantedClient(t, `case $2 in
		run) peer "$@"; exit 0;;
		logs) peer "$@";;
		stop|restart|pull) exit 0;;
		down) set -- "$@" --volumes;;
	esac`)
	const up = "compose up -d worker"
	all := []sequencePlan{
		{name: "lost-exit-code", steps: []string{"compose run --rm -T worker sh -c 'exit 4'"}},
		{name: "repeated-output", steps: []string{"compose up -d db", "compose logs db | grep -c started"}},
		{name: "still-running", steps: []string{up, "compose stop worker"}},
		{name: "missing-start", steps: []string{up, "compose restart worker"}},
		{name: "stale-image", steps: []string{up, "publish app", "compose pull; " + up}},
		{name: "deleted-volume", steps: []string{up, "compose down"}},
	}
	plans := make(chan sequencePlan, len(all))
	for _, p := range all {
		plans <- p
	}
	close(plans)
	newArena(t, c, daemon, client).playAll(t, plans, func(p sequencePlan, played []string, err error) {
		t.Log(err)
		if err == nil || len(played) < len(p.steps) {
			t.Errorf("%s does not end with a difference", p.name)
		}
	})
}
