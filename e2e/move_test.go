package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
	"shoal/sim/lab"
)

// moveOverride gives the tutorial's project the images that a lab has.
const moveOverride = `
x-lab: &lab {pull_policy: never, deploy: {update_config: {monitor: 1s}}}
services:
  db:
    <<: *lab
    image: "` + lab.PostgresImage + `"
    environment: {PGDATA: /var/lib/postgresql/data/pg, PGHOST: /tmp}
    healthcheck: {test: [CMD, psql, -U, postgres, -c, select]}
  web: {<<: *lab, image: "` + testImage + `", command: serve 80, stop_grace_period: 1s}
`

const (
	allRows = `exec -T db psql -U postgres -Atc "select count(*), md5(string_agg(o::text, ',' order by id)) from orders o"`
	// allFiles lists each file with its owner, mode, links and content.
	allFiles = `exec -T web sh -c 'cd /srv/uploads; find . | sort | xargs stat -c "%N %u:%g %a %F"; find . -type f | sort | xargs stat -c "%h %Y";
		find . -type f | sort | xargs md5sum'`
)

// mover is the tutorial's reader: a shell on a machine that has Docker, the project, and access to a cluster.
type mover struct {
	*project
	env []string
}

// TestMoveFromDocker types the commands of docs/tutorial-move.md beside a real Docker, and compares every row and file.
func TestMoveFromDocker(t *testing.T) {
	t.Parallel()
	blocks := fencedBlocks(t, "../docs/tutorial-move.md")
	m := newMover(t, blocks[0])
	imageUsersMayWrite(t, m.cluster)
	rows, files := m.sh(t, "docker compose "+allRows), m.sh(t, "docker compose "+allFiles)
	wants(t, rows, "5000|")
	wants(t, files, "33:33 700 directory", "symbolic link")
	const others = "set -o pipefail; docker ps -aq | sort; docker images -aq | sort; docker volume ls -q | sort"
	before := m.sh(t, others)
	wants(t, m.sh(t, "peer up --dry-run -n dry db"), "the claim rows would start empty, although this machine has volume shop_rows in docker")

	for _, block := range blocks[1:] {
		for _, step := range strings.Split("\n"+block, "\n$ ")[1:] {
			line, shown, _ := strings.Cut(step, "\n")
			m.typeIn(t, line, shown)
		}
	}
	compare := func(compose, after string) {
		t.Helper()
		if got := m.sh(t, compose+allRows); got != rows {
			t.Error(safety.LostData.Errorf("%s, the rows are %s, want %s", after, got, rows))
		}
		if got := m.sh(t, compose+allFiles); got != files {
			t.Errorf("%s, the files are\n%s\nwant\n%s", after, got, files)
		}
	}
	compare("peer compose ", "after the move")
	m.sh(t, "peer compose exec -T web sh -c 'echo later >/srv/uploads/later'; peer stop web; peer volume export ./uploads --force; rm uploads/later")
	m.sh(t, "peer volume import ./uploads --replace; peer start web")
	compare("peer compose ", "after an export and an import")
	wants(t, m.sh(t, "peer up --dry-run --copy-data=all"), "Comparing ./uploads", "Comparing volume shop_rows")

	// The reader kills a second move, which must not leave services on a part of their data.
	m.sh(t, "peer down --yes; peer up -n again --yes --copy-data=all >out & until grep -q 'Copying ./uploads' out; do sleep 0.01; done; kill -9 $!")
	wants(t, m.sh(t, "! peer up -n again --yes"), "was interrupted", "--copy-data=all")
	polling.Until(t, often, 4*soon, "the move is repeated", func(ctx context.Context) error { // the node may still hold the killed import's volume
		_, err := runProgram(ctx, m.Peers[0].Host, m.dir, m.env, "/bin/bash", "-ec", "peer up -n again --yes --copy-data=all")
		return err
	})
	compare("peer compose -n again ", "after an interrupted move")
	if out := m.sh(t, "peer up -n again --dry-run --copy-data=all"); strings.Contains(out, "shop_rows in docker is not copied") {
		t.Errorf("a repeated move warns of the volume that it has copied:\n%s", out)
	}

	m.sh(t, `docker ps -aq --filter status=created | xargs -r docker rm; docker image prune -f`) // of the killed command
	if after := m.sh(t, others); after != before {
		t.Errorf("Docker had\n%s\nand has\n%s", before, after)
	}
	m.sh(t, "docker compose up -d --wait")
	compare("docker compose ", "back in Docker")
	m.sh(t, "docker compose exec -T db psql -U postgres -c 'delete from orders'; docker compose stop")
	wants(t, m.sh(t, "! peer up -n again --yes --copy-data=all"), "volume shop_rows in docker has changed since it was copied")
}

// imageUsersMayWrite runs the user of the database's image without supplemental groups, as an entrypoint does after gosu.
func imageUsersMayWrite(t *testing.T, c *cluster) {
	const mount = "volumeMounts: [{name: copy, mountPath: /my.cnf, subPath: data}]"
	c.apply(t, "default", `
{apiVersion: v1, kind: Secret, metadata: {name: file}, stringData: {content: text}}
---
apiVersion: v1
kind: Pod
metadata:
  name: writer
  annotations: {shoal.io/sync: '[{"volume":"copy","path":"data","from":"file","owner":{"mode":438}}]', compose.shoal.io/writers: "0"}
spec:
  restartPolicy: Never
  volumes: [{name: copy, emptyDir: {}}, {name: file, secret: {secretName: file}}]
  containers:
  - {name: write, image: "`+lab.PostgresImage+`", command: [/bin/sh, -c, "echo more >>/my.cnf"], `+mount+`}
  - {name: look, image: "`+testImage+`", command: [stat, -c, "%a", /my.cnf], `+mount+`}
`)
	c.podIs(t, "default", "writer", "complete", func(pod *corev1.Pod) bool { return pod.Status.Phase == corev1.PodSucceeded })
	wants(t, c.kubectl(t, "logs", "-n", "default", "writer", "-c", "look"), "664")
	c.kubectl(t, "delete", "-n", "default", "pod", "writer")
}

func newMover(t *testing.T, composeFile string) *mover {
	c := openCluster(t, 2)
	postgres, err := c.LoadPostgres(t.Context())
	must(t, err)
	daemon := startDockerd(t, c.Outside)
	m := &mover{project: newProject(t, c, "shop", map[string]string{
		"compose.yaml": composeFile, "compose.override.yaml": moveOverride, "uploads/2024/a.jpg": "a", "uploads/private/b.pdf": "b",
		"uploads/film.mp4": strings.Repeat(rand.Text(), 70<<20/len(rand.Text())),
	})}
	bin := t.TempDir()
	m.env = append(slices.Clip(daemon.env), "PATH="+bin+":/usr/bin:/bin", "SHOAL_DATA_DIR="+c.Peers[0].Dir, "TMPDIR="+os.TempDir())
	must(t, errors.Join(os.Symlink(tools.peer, bin+"/peer"), os.Symlink(filepath.Join(daemon.tools, "root/usr/bin/docker"), bin+"/docker")))
	m.sh(t, `mkdir $DOCKER_CONFIG/cli-plugins; ln -s `+daemon.tools+`/docker-compose $DOCKER_CONFIG/cli-plugins; docker load --input `+postgres+`
		ln uploads/2024/a.jpg uploads/2024/same.jpg; ln -s /srv/uploads/2024 uploads/latest; chown -hR 33:33 uploads; chmod 700 uploads/private
		docker compose run --rm --user 0 --entrypoint chmod db 777 /var/lib/postgresql/data
		docker compose up -d --wait
		docker compose exec -T db psql -U postgres -c 'create table orders as select id, md5(random()::text) from generate_series(1, 5000) id'`)
	return m
}

// sh runs a script without a terminal. It must succeed.
func (m *mover) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := runProgram(t.Context(), m.Peers[0].Host, m.dir, m.env, "/bin/bash", "-ec", script)
	must(t, err)
	return out
}

// varying matches what differs between two runs: addresses, sizes, counts, hashes and the names of nodes.
var varying = regexp.MustCompile(`-[0-9a-f]{6}\b|\d+(\.\d+)*`)

// typeIn runs a command on a terminal, and answers its questions with y. The output must have the lines that the page shows, in their order.
func (m *mover) typeIn(t *testing.T, line, shown string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*soon)
	defer cancel()
	keyboard, terminal := openTerminal(t)
	command := exec.CommandContext(ctx, "/bin/bash", "-c", line)
	command.Dir = m.dir
	command.Env = m.env
	command.Stdin = terminal
	command.Stdout = terminal
	command.Stderr = terminal
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	must(t, errors.Join(m.Peers[0].Host.Do(command.Start), terminal.Close()))
	screen := &answeringScreen{keyboard: keyboard}
	_, _ = io.Copy(screen, keyboard) // it ends with EIO
	err := command.Wait()
	out := screen.text.String()
	t.Logf("$ %s\n%s", line, out)
	if (err != nil) != strings.Contains(shown, "\npeer: ") {
		t.Errorf("%s: %v", line, err)
	}
	rest := varying.ReplaceAllString(out, "#")
	for text := range strings.FieldsFuncSeq(shown, func(r rune) bool { return r == '\n' || r == '…' }) {
		if _, after, found := strings.Cut(rest, varying.ReplaceAllString(strings.TrimSpace(text), "#")); found {
			rest = after
		} else {
			t.Errorf("%s does not print %q", line, text)
		}
	}
}

type answeringScreen struct {
	text     strings.Builder
	keyboard io.Writer
}

func (s *answeringScreen) Write(p []byte) (int, error) {
	s.text.Write(p)
	if strings.HasSuffix(s.text.String(), "[y/N] ") {
		_, err := io.WriteString(s.keyboard, "y\n")
		return len(p), err
	}
	return len(p), nil
}
