package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// onlyGit returns a directory for PATH. With the machine's, `peer up` would look into the machine's Docker.
func onlyGit(t *testing.T) string {
	dir := t.TempDir()
	git, err := exec.LookPath("git")
	must(t, err)
	must(t, os.Symlink(git, filepath.Join(dir, "git")))
	return dir
}

// clone commits the project, and returns a second checkout of it.
func (l *lifecycle) clone() string {
	dir := filepath.Join(l.t.TempDir(), filepath.Base(l.dir))
	l.note("git add -A; git commit; git clone . %s", dir)
	must(l.t, run(l.dir, "sh", "-ec", `git init -q; git add -A
		git -c user.name=owner -c user.email=owner@example.test -c commit.gpgsign=false commit -q --allow-empty -m files; git clone -q . "$0"`, dir))
	return dir
}

// inDirectory runs commands in another directory.
func (l *lifecycle) inDirectory(dir string, do func()) {
	own := l.dir
	defer func() { l.dir = own }()
	l.dir = dir
	l.note("cd %s", dir)
	do()
	l.note("cd %s", own)
}

// wantFiles compares the files of a service with words such as "name=content", and "name=" for one that must not exist.
func (l *lifecycle) wantFiles(service, dir, want string) {
	l.t.Helper()
	var got []string
	for word := range strings.FieldsSeq(want) {
		name, _, _ := strings.Cut(word, "=")
		content, found := l.command("compose exec -T "+service+" cat "+dir+"/"+name, "")
		if !found && strings.Contains(content, "No such file") {
			content = ""
		}
		got = append(got, name+"="+content[strings.LastIndexByte(content, '\n')+1:]) // warnings come first
	}
	if strings.Join(got, " ") != want {
		l.t.Errorf("%s has %q in %s, want %q", service, got, dir, want)
	}
}

// deployFromSecondCheckout puts a page and an ignored photo beside the rows of a service. A clone lacks the photo, and deletes the page.
func (l *lifecycle) deployFromSecondCheckout() {
	s := l.services[slices.IndexFunc(l.services, func(s *rowService) bool { return strings.HasPrefix(s.volume, "./") })]
	before := l.composeFile()
	s.replicas = 1
	l.saveEdit(before)
	l.awaitRelease()
	for name, text := range map[string]string{".gitignore": "*.jpg", ".htaccess": "deny", "page": "page", "photo.jpg": "photo"} {
		l.write(l.t, filepath.Join(s.volume, name), text)
	}
	clone := l.clone()
	l.up()
	l.inDirectory(clone, func() {
		must(l.t, os.Remove(filepath.Join(clone, s.volume, "page")))
		out := l.succeeds("compose --allow deployed-files run --rm --entrypoint true %s", s.name)
		wants(l.t, out, "another checkout", "not in "+s.volume+" on this machine")
		l.wantFiles(s.name, s.target, "page=page photo.jpg=photo")
		wants(l.t, l.succeeds("up --yes"), "deletes from the volume: "+s.volume+"/page", "as data: "+s.volume+"/photo.jpg")
		l.wantFiles(s.name, s.target, "page= photo.jpg=photo")
	})
}

// deployOneService edits both services, and deploys one of them.
func (l *lifecycle) deployOneService() {
	l.up()
	before := l.composeFile()
	for _, s := range l.services {
		s.variable++
	}
	l.saveEdit(before)
	s := l.anyService()
	other, _ := l.writerAt(l.services[0].port + l.services[1].port - s.port)
	l.succeeds("up --yes %s", s.name)
	if now, _ := l.writerAt(other.port); now.Generation != other.Generation {
		l.t.Errorf("the release of %s has changed %s", s.name, other.Name)
	}
}

const sharedSiteCompose = `
x-app: &app {image: "` + testImage + `", pull_policy: never, stop_grace_period: 1s, deploy: {update_config: {monitor: 1s}}}
services:
  php: {<<: *app, volumes: ["./site:/site"]}
  nginx: {<<: *app, volumes: ["./site:/site", "./nginx.conf:/conf/nginx.conf:ro"]}
`

// shareDirectory deploys a second project, without Git, whose two services mount one directory.
func (l *lifecycle) shareDirectory() {
	files := map[string]string{"compose.yaml": sharedSiteCompose, "site/index": "1", "site/old": "1", "nginx.conf": "1"}
	l.inDirectory(newProject(l.t, l.cluster, "site", files).dir, func() {
		l.succeeds("up --yes")
		l.write(l.t, "site/index", "2")
		l.write(l.t, "site/new", "2")
		l.succeeds("compose up -d php")
		l.succeeds("delete pod -n site -l compose.shoal.io/service=nginx")
		l.succeeds("compose start --wait nginx")
		l.wantFiles("nginx", "/site", "index=2 new=2")

		wants(l.t, l.succeeds("undo --yes release/site"), "deletes from the volume: ./site/new")
		l.wantFiles("nginx", "/site", "index=1 new=")

		must(l.t, os.Remove(filepath.Join(l.dir, "site/old")))
		l.succeeds("compose run --rm --entrypoint true php")
		l.wantFiles("php", "/site", "index=2 old=1")
		l.write(l.t, "nginx.conf", "2")
		wants(l.t, l.succeeds("restart nginx"), "deletes from the volume: ./site/old")
		l.wantFiles("nginx", "", "conf/nginx.conf=2 site/old=")

		wants(l.t, l.succeeds("stop php"), "not in ./site on this machine")
		l.write(l.t, "site/index", "3")
		l.succeeds("start php")
		l.wantFiles("php", "/site", "index=3")
		l.succeeds("down --yes --all-volumes")
	})
	l.saidReady = false
}

const notesCompose = `
x-shoal: {volumes: {class: replicated, size: 64Mi}}
services:
  app: {image: "` + testImage + `", pull_policy: never, stop_grace_period: 1s, deploy: {update_config: {monitor: 1s}}, volumes: ["./data:/data"]}
`

// restoreDisplaced deploys a second project, whose owner exports its data, undoes a release on a full volume, and takes files back.
func (l *lifecycle) restoreDisplaced() {
	files := map[string]string{"compose.yaml": notesCompose, "data/db": "day-1", "data/conf": "1", "data/new": "day-90"}
	l.inDirectory(newProject(l.t, l.cluster, "notes", files).dir, func() {
		l.succeeds("up --yes")
		l.succeeds("compose exec -T app cp /data/new /data/db")
		l.succeeds("stop app")
		l.write(l.t, "data/draft", "1")
		wants(l.t, l.succeeds("volume export ./data --force"), "lacks 1 of the former files")
		l.write(l.t, "data/conf", "2")
		l.succeeds("up --yes")
		output, _ := l.command("compose exec -T app dd if=/dev/zero of=/data/junk bs=4096", "")
		wants(l.t, output, "No space left")
		l.succeeds("undo --yes release/notes")
		l.wantFiles("app", "/data", "db=day-90 conf=1")

		list := l.succeeds("compose displaced app /data/conf")
		ids := regexp.MustCompile(`\d{8}-\d{6}`).FindAllString(list, -1)
		if len(ids) != 2 {
			l.t.Fatalf("the displaced files are\n%s", list)
		}
		l.succeeds("stop app")
		wants(l.t, l.succeeds("compose displaced app --restore %s", ids[1]), "Restored /data/conf")
		l.write(l.t, "data/db", "edited")
		l.refuses("up --yes", "/data/db: changed both", "--overwrite")
		l.refuses("up --yes", "No changes", "/data/db: changed both", "--allow file-conflict")
		l.succeeds("compose displaced app /data/db --overwrite")
		l.succeeds("restart app")
		l.wantFiles("app", "/data", "db=edited conf=2")

		l.write(l.t, "compose.yaml", strings.Replace(notesCompose, "64Mi", "8Ti", 1))
		output, _ = l.command("up --dry-run", "")
		wants(l.t, output, "does not fit")
		l.succeeds("down --yes --all-volumes")
	})
	l.saidReady = false
}
