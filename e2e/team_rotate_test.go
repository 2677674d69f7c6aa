package e2e

import (
	"path/filepath"
	"strings"
	"testing"
)

// ledgerCompose has a web server as its database, which asks for the password that it was started with.
const ledgerCompose = `
name: ledger
x-app: &app {image: ledger, stop_grace_period: 1s, deploy: {update_config: {monitor: 2s}}}
services:
  db:
    <<: *app
    build: .
    env_file: db.env
    expose: [5432]
    command: sh -c 'echo "/:ledger:$$PASSWORD" >/passwd; echo rows >/bin/index.html; exec httpd -f -p 5432 -h /bin -c /passwd'
  migrate:
    <<: *app
    environment: &url ["DATABASE=http://ledger:${PASSWORD}@db:5432/"]
    command: sh -c 'until timeout 2 wget -qO- "$$DATABASE"; do sleep 1; done'
    depends_on: [db]
  web:
    <<: *app
    environment: *url
    volumes: ["./notes:/notes"]
    command: sh -c 'case $$DATABASE in *refused*) exit 1;; esac; exec sleep 9999'
    depends_on: {migrate: {condition: service_completed_successfully}}
`

// passwordRotates uses a project of its own, and a member who has no checkout and no builder.
func passwordRotates(t *testing.T, s *team) {
	owner := *s.owner
	owner.dir = filepath.Join(owner.home, "ledger")
	files := &project{dir: owner.dir}
	for name, text := range map[string]string{
		"compose.yaml": ledgerCompose, "Dockerfile": "FROM scratch\nCOPY bin /bin\nENV PATH=/bin\n", "notes/first": "deployed",
		".env": "PASSWORD=first", "db.env": "PASSWORD=first", ".gitignore": ".env\n*.env\n",
	} {
		files.write(t, name, text)
	}
	owner.does(t, `mkdir bin; cp "$(command -v busybox)" bin; for name in sh httpd wget timeout sleep cat; do ln -s busybox bin/$name; done
		git init -q -b main; git add .; git commit -qm first
		peer up --yes --timeout 2m; peer env import db.env; peer access add dana -n ledger --role edit -o ~/dana.conf`)
	dana := newPerson(t, s.Outside)
	dana.does(t, "mkdir ~/.kube; cp "+filepath.Join(owner.home, "dana.conf")+" ~/.kube/config")
	reads := func(password string) {
		t.Helper()
		const script = `'echo $DATABASE; cat /notes/first; for i in 1 2 3 4 5; do timeout 2 wget -qO- $DATABASE && exit; sleep 1; done; exit 1'`
		wants(t, dana.does(t, "peer compose -p ledger exec -T web sh -c "+script), "ledger:"+password+"@", "deployed", "rows")
	}

	const set = "peer env set -p ledger --deploy --timeout 2m "
	wants(t, dana.does(t, "echo second | "+set+"PASSWORD"), "job/migrate-", "Revision 2 of release ledger is ready")
	reads("second")
	if out := dana.does(t, "peer releases -n ledger"); strings.Count(out, owner.does(t, "git rev-parse HEAD")[:7]) != 2 {
		t.Errorf("both revisions run the same commit:\n%s", out)
	}
	wants(t, owner.does(t, "peer up --yes"), "No changes")

	dana.fails(t, set+"PASSWORD=refused", "rolling back to revision 2", "also reverted the stored PASSWORD")
	reads("second")
	wants(t, dana.does(t, "peer env list -p ledger --values"), "second")
	dana.does(t, "peer env set -p ledger PASSWORD=pending")
	wants(t, dana.does(t, "peer restart -p ledger web"), "keep their deployed values of PASSWORD")
	dana.does(t, set+"PASSWORD=third")
	reads("third")
	wants(t, owner.does(t, "peer up --yes"), "No changes")
	dana.does(t, "peer undo -n ledger --yes")
	reads("second")
	wants(t, dana.does(t, "peer env list -p ledger --values"), "second")
	dana.does(t, "peer env set -p ledger PASSWORD=pending")
	wants(t, owner.does(t, "peer restart web"), "keep their deployed values of DATABASE")
	owner.does(t, "peer down --yes --volumes")
}
