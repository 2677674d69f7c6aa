package releases

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/connect"
	"shoal/cli/client/up"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// inRepository turns the current directory into a repository, and returns a function that runs a script there. The script's function commit
// commits all files.
func (a *app) inRepository() func(script string) string {
	path := os.Getenv("PATH")
	run := func(script string) string {
		a.Helper()
		command := exec.Command("/bin/sh", "-ec",
			`commit() { git add .; git -c user.name=t -c user.email=t@example.com commit -qm change --allow-empty
			git rev-parse HEAD | cut -c-7; }; `+script)
		command.Env = append(os.Environ(), "PATH="+path)
		return strings.TrimSpace(string(apitest.Must(command.Output())(a.T)))
	}
	run("git init -q")
	return run
}

func (a *app) wantCommit(want string) {
	a.Helper()
	if got := apitest.Must(a.Get(a.Context(), a.namespace, 0))(a.T).Commit.String(); got != want {
		a.Errorf("the revision has commit %q, want %q", got, want)
	}
}

const (
	versionOne  = "services: {web: {image: good, pull_policy: never, command: [one]}}\n"
	refuseOlder = "echo 'x-shoal: {refuse_older_commit: true}' >>compose.yaml; "
)

func TestDivergedCommit(t *testing.T) {
	a := newApp(t)
	project := a.checkout(map[string]string{"compose.yaml": versionOne})
	sh := a.inRepository()
	base := sh("commit")
	fix := sh("sed -i s/one/fix/ compose.yaml; commit")
	a.run(deploying(project), true)

	mine := sh("git checkout -q " + base + "; sed -i s/one/mine/ compose.yaml; commit")
	a.run(deploying(project), false, "this checkout has commit "+mine+", which does not contain "+fix+" of revision 1", "--allow older-commit")
	allowed := project
	allowed.Allow = []string{"older-commit"}
	a.run(deploying(allowed), true, "warning: this checkout has commit "+mine)
	sh("git checkout -q " + fix + "; " + refuseOlder + "commit")
	a.run(deploying(project), false, "does not contain "+mine, "--allow older-commit")

	t.Setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1") // as in a CI container
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	t.Setenv("GIT_CONFIG_SYSTEM", os.DevNull)
	t.Setenv("GIT_CONFIG_COUNT", "0")
	a.run(deploying(project), false, "warning: Git fails in", "safe.directory", "Git cannot tell whether", "--allow older-commit")
	sh("sed -i /x-shoal/d compose.yaml")
	a.run(deploying(project), true, "warning: Git fails in")
	a.wantCommit("")
	sh("sed -i s/fix/later/ compose.yaml; " + refuseOlder + "rm -r .git")
	if out := a.run(deploying(project), true, "refuse_older_commit has no effect"); strings.Contains(out, "Git fails") {
		t.Errorf("an archive is no failure of Git:\n%s", out)
	}
}

func TestOnlyAnOlderCommitIsRefused(t *testing.T) {
	a := newApp(t)
	staging := (&app{T: t, namespace: a.namespace + "-staging"}).as("admin", "system:masters")
	project := a.checkout(map[string]string{"compose.yaml": versionOne, "compose.staging.yaml": "services: {web: {}}"})
	stage := project
	stage.Stage = "staging"
	sh := a.inRepository()
	first := sh("commit")
	second := sh("sed -i s/one/two/ compose.yaml; commit")
	a.run(deploying(project), true)
	staging.run(deploying(stage), true)

	sh("git checkout -q " + first)
	a.run(deploying(project), false, "is older than "+second, "--allow older-commit", "`peer undo`")
	a.wantCommit(second)
	staging.run(deploying(stage), true, "is older than "+second)

	sh("git checkout -q -; sed -i s/two/edited/ compose.yaml")
	a.run(deploying(project), true) // the same commit again
	amended := sh("git reset -q --soft HEAD~; sed -i s/edited/amended/ compose.yaml; commit")
	a.run(deploying(project), true)
	a.wantCommit(amended)

	sh("sed -i s/amended/later/ compose.yaml; commit; git clone -q --depth 1 file://$PWD ../clone; rm -rf .git; mv ../clone/.git .")
	a.run(deploying(project), true) // a shallow clone lacks the deployed commit
}

func TestPromotionOfUncommittedWork(t *testing.T) {
	a := newApp(t)
	staging := (&app{T: t, namespace: a.namespace + "-staging"}).as("admin", "system:masters")
	production := a.checkout(map[string]string{"compose.yaml": versionOne, "compose.staging.yaml": "services: {web: {}}", "README": ""})
	sh := a.inRepository()
	stage := production
	stage.Stage = "staging"
	promoting := deploying(production)
	promoting.ImagesFrom = "staging"

	tested := sh("commit; sed -i s/one/try/ compose.yaml")
	staging.run(deploying(stage), true)
	sh("git checkout -q .")
	a.run(promoting, true, "runs commit "+tested+"-dirty", "uncommitted work")
	a.wantCommit(tested + "-dirty")

	tested = sh("sed -i s/one/two/ compose.yaml; " + refuseOlder + "commit; sed -i s/two/try-again/ compose.yaml")
	staging.run(deploying(stage), true)
	sh("git checkout -q .")
	a.run(promoting, false, "uncommitted work", "--allow other-commit")

	// Edits that change nothing on the stage leave its commit clean.
	staging.run(deploying(stage), true)
	later := sh("commit")
	staging.run(deploying(stage), true, "No changes")
	sh("commit; echo edit >README")
	staging.run(deploying(stage), true, "No changes")
	sh("git checkout -qf " + later)
	a.run(promoting, true)
	a.wantCommit(later)

	// The guard compares checkouts, also if the images are older.
	newest := sh("sed -i s/two/three/ compose.yaml; commit")
	promoting.Allow = []string{"other-commit"}
	a.run(promoting, true, "the revision records commit "+tested)
	a.wantCommit(tested)
	sh("git checkout -q " + later)
	a.run(deploying(production), false, "is older than "+newest)
}

func TestNamespaceOfAStage(t *testing.T) {
	a := newApp(t)
	in := func(suffix string) *app {
		return (&app{T: t, namespace: a.namespace + suffix}).as("admin", "system:masters")
	}
	staging, legacy, unrelated := in("-staging"), in("-legacy"), in("-admin")
	project := a.checkout(map[string]string{
		"compose.yaml": `services: {web: {image: good, pull_policy: never, environment: [A, B]}}`, ".env": "A=production\nB=production",
		"compose.staging.yaml": "services: {web: {}}",
	})
	named := func(other *app) up.Project {
		flags := project
		flags.Namespace = other.namespace
		return flags
	}
	env := up.EnvFlags{Namespace: staging.namespace, Flags: project.Flags}
	a.run(&up.EnvSetCommand{EnvFlags: env, Variables: []string{"A=staged"}}, true, "--stage staging")
	apitest.Must(admin.CoreV1().Secrets(staging.namespace).Get(t.Context(), releaseapi.VariablesSecret(staging.namespace), metav1.GetOptions{}))(t)
	staging.run(deploying(named(staging)), true, "release "+staging.namespace+" in namespace "+staging.namespace)
	staging.wantEnvironment(map[string]string{"A": "staged", "B": ""})
	for _, name := range []string{"", a.namespace} {
		flags := named(staging)
		flags.ProjectName = name
		if found := apitest.Must(flags.Open(t.Context(), &connect.Source{}))(t); found.Release != staging.namespace {
			t.Errorf("with -p %q, the release is %s", name, found.Release)
		}
	}
	staging.run(&up.DownCommand{Project: named(staging)}, true, "Removed release "+staging.namespace)

	// A copy that was deployed with -n before it had a file stays what it is.
	legacy.run(deploying(named(legacy)), true, "release "+a.namespace+" in namespace "+legacy.namespace)
	apitest.Must(0, os.WriteFile("compose.legacy.yaml", []byte("services: {web: {}}"), 0o644))(t)
	legacy.run(deploying(named(legacy)), true, "No changes to release "+a.namespace+" in")

	// A project with a similar name is no stage.
	other := project
	other.ProjectName = unrelated.namespace
	unrelated.run(deploying(other), true)
	unrelated.run(&up.DownCommand{Project: named(unrelated), MayBeAbsent: true}, true, "There is no release "+a.namespace+" in")
}
