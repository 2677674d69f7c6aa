package releases

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/stdio"
	"shoal/cli/client/undo"
	"shoal/cli/client/up"
	"shoal/peer/api/apitest"
	"shoal/peer/apps/release/variables"
	"shoal/peer/wire/releaseapi"
)

const rotated = `
x-app: &app {image: good, pull_policy: never}
services:
  web:
    <<: *app
    image: ${IMAGE:-good}
    environment: ["URL=db://shop:${PASSWORD}@db"]
    secrets: [key]
    volumes: ["./app.conf:/app.conf"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate: {<<: *app, environment: [PASSWORD]}
  db: {<<: *app, env_file: db.env}
secrets: {key: {file: key}}
`

func envSet(flags up.EnvFlags, deploy bool, words ...string) *up.EnvSetCommand {
	return &up.EnvSetCommand{EnvFlags: flags, Variables: words, Deploy: deploy, Timeout: time.Minute}
}

func (a *app) wantStored(name, want string) {
	a.Helper()
	secret := apitest.Must(admin.CoreV1().Secrets(a.namespace).Get(a.Context(), releaseapi.VariablesSecret(a.namespace), metav1.GetOptions{}))(a.T)
	if got := string(secret.Data[name]); got != want {
		a.Errorf("the stored %s is %q, want %q", name, got, want)
	}
}

func TestVariableDeployment(t *testing.T) {
	a := newApp(t)
	clone := map[string]string{"compose.yaml": rotated, "app.conf": "x"}
	owner := map[string]string{"compose.yaml": rotated, "app.conf": "x", ".env": "PASSWORD=one", "db.env": "PASSWORD=one", "key": "k\n"}
	project := a.checkout(owner)
	env := up.EnvFlags{Flags: project.Flags}
	a.run(envSet(env, true, "PASSWORD=two"), false, "is not deployed")
	a.run(deploying(project), true)
	a.run(envSet(env, false, "PASSWORD=two", "PASWORD=x"), true, "service db gets PASSWORD from db.env", "no service gets the stored PASWORD")
	a.run(&up.EnvUnsetCommand{EnvFlags: env, Names: []string{"PASSWORD", "PASWORD"}}, true)
	for _, file := range []string{"db.env", "key"} {
		a.run(&up.EnvImportCommand{EnvFlags: env, Path: &file}, true, "added")
	}
	a.checkout(clone)
	a.run(deploying(project), true, "No changes")

	a.checkout(nil)
	env.ProjectName = a.namespace
	a.run(envSet(env, true, "IMAGE=other", "PASSWORD=two"), false, "IMAGE is used in services.web.image", "nothing was changed")
	a.run(envSet(env, true, "PASWORD=two"), false, "no deployed service gets PASWORD")
	beforeCommit.Store(new(func() error { return errors.New("the peer dies") }))
	request := releaseapi.Request{Variables: &releaseapi.VariablesRequest{Set: map[string]string{"PASSWORD": "two"}, Deploy: true}}
	a.RetryFor = 0
	if _, err := a.Commit(t.Context(), a.namespace, request, apitest.Must(a.Plan(t.Context(), a.namespace, request))(t)); err == nil {
		t.Error("an interrupted commit succeeds")
	}
	a.wantStored("PASSWORD", "one")

	stop := releaseapi.StopPatch(false, true, 0)
	apitest.Must(admin.AppsV1().Deployments(a.namespace).Patch(t.Context(), "db", types.MergePatchType, stop, metav1.PatchOptions{}))(t)
	out := a.run(envSet(env, true, "PASSWORD=t$o"), true, "Deploy the stored PASSWORD", "job/migrate-", "deployment/db stays stopped", "Revision 2")
	if strings.Contains(out, "t$o") {
		t.Errorf("the output has the value:\n%s", out)
	}
	a.wantEnvironment(map[string]string{"URL": "db://shop:t$o@db"})
	a.run(envSet(env, true, "PASSWORD=t$o"), true, "No changes")
	a.checkout(clone)
	a.run(deploying(project), true, "it was stopped, and starts", "Revision 3")

	a.run(envSet(env, true, "PASSWORD=three", "shoal.secret.key=new"), true, "Revision 4")
	a.run(deploying(project), true, "No changes")
	a.run(envSet(env, false, "PASSWORD=typo"), true, "`peer env set --deploy`")
	a.run(&undo.Command{Consent: stdio.Consent{Yes: true}, Flags: project.Flags}, true, "does not revert your last change of the stored variables")
	a.wantEnvironment(map[string]string{"URL": "db://shop:t$o@db"})
	a.wantStored("PASSWORD", "typo")
	a.wantStored("shoal.secret.key", "k\n")
	a.run(envSet(env, false, "PASSWORD=three", "shoal.secret.key=new", "IMAGE=later"), true)
	a.run(envSet(env, true), true, "Deploy the stored PASSWORD, shoal.secret.key", "IMAGE keeps its deployed value", "Revision 6")
	a.wantEnvironment(map[string]string{"URL": "db://shop:three@db"})
	list := apitest.Must(a.Variables(t.Context(), a.namespace))(t)
	const want = "[{IMAGE <nil> [] true false [services.web.image]} {PASSWORD <nil> [db migrate web] false false []} " +
		"{shoal.secret.key <nil> [web] false false []}]"
	if got := fmt.Sprint(list.Variables); got != want {
		t.Errorf("the variables are %s, want %s", got, want)
	}
	reader := a.user("reader", "configmaps", "deployments")
	_, err := reader.Variables(t.Context(), a.namespace)
	a.wantError(err, "the role edit")
	_, err = reader.Plan(t.Context(), a.namespace, request)
	a.wantError(err, "the role edit")

	// As version 0.6 left it.
	a.run(&up.EnvUnsetCommand{EnvFlags: env, Names: []string{"IMAGE"}}, true)
	a.run(deploying(project), true)
	apitest.Must(0, admin.CoreV1().Secrets(a.namespace).Delete(t.Context(), variables.RecordSecret(a.namespace), metav1.DeleteOptions{}))(t)
	a.run(envSet(env, true, "PASSWORD=four"), false, "an earlier version deployed them", "`peer up --no-build`")
	a.run(deploying(project), true, "No changes")
	a.run(envSet(env, false, "URL=db://shop:three@db"), true)
	a.run(envSet(env, true, "PASSWORD=four"), false, "the stored URL contains the old value of PASSWORD")
	a.run(&up.EnvUnsetCommand{EnvFlags: env, Names: []string{"URL"}}, true)
	a.run(envSet(env, true, "PASSWORD=four"), true, "is ready")

	// After a rollback, the return to the deployed values is a revision, which ends the release's problem.
	a.run(envSet(env, false, "IMAGE=bad", "PASSWORD=five"), true)
	a.run(deploying(project), false, "rolled back")
	a.run(&up.EnvUnsetCommand{EnvFlags: env, Names: []string{"IMAGE"}}, true)
	a.run(envSet(env, true, "PASSWORD=four"), true, "Deploy the stored variables", "is ready")
	a.run(deploying(project), true, "No changes")
}

func TestVariableDeploymentOfAStage(t *testing.T) {
	a := newApp(t)
	staging := (&app{T: t, namespace: a.namespace + "-staging"}).as("admin", "system:masters")
	project := a.checkout(map[string]string{
		"compose.yaml": "services: {web: {image: good, pull_policy: never, environment: [A]}}", "compose.staging.yaml": "{}", ".env": "A=production",
	})
	a.run(deploying(project), true)
	project.Stage = "staging"
	staging.run(deploying(project), true)
	env := up.EnvFlags{Flags: project.Flags, Stage: new("staging")}
	staging.run(envSet(env, false, "A=1"), true, "`peer env set --stage staging --deploy`")
	staging.run(envSet(env, true, "A=staging"), true, "Revision 2")
	staging.run(deploying(project), true, "No changes")
	staging.wantEnvironment(map[string]string{"A": "staging"})
	a.wantEnvironment(map[string]string{"A": "production"})
	env.Stage = new("preview")
	a.run(envSet(env, true, "A=1"), false, "leave out --deploy")
}

func TestFreshCloneKeepsFilesAndProfiles(t *testing.T) {
	a := newApp(t)
	files := map[string]string{
		"compose.yaml":          "services: {web: {image: good, pull_policy: never}, worker: {image: good, pull_policy: never, profiles: [jobs]}}",
		"compose.override.yaml": "services: {web: {environment: [DEBUG=1]}}", "compose.prod.yaml": "services: {web: {environment: [DEBUG=0]}}",
		".env": "COMPOSE_FILE=compose.yaml:compose.prod.yaml\nCOMPOSE_PROFILES=jobs",
	}
	project := a.checkout(files)
	a.run(deploying(project), true)
	apitest.Must(0, os.Remove(".env"))(t)
	const flags = "`-f compose.yaml -f compose.prod.yaml --profile jobs`"
	a.run(deploying(project), false, "from .env", flags, "--allow unset-variable")
	pipeline := deploying(project)
	pipeline.File = []string{"compose.yaml", "compose.prod.yaml"}
	pipeline.Profile = []string{"jobs"}
	a.run(pipeline, true, "No changes")
	a.run(deploying(project), false, flags)
	a.wantEnvironment(map[string]string{"DEBUG": "0"})
	project.Allow = []string{"unset-variable"}
	a.run(deploying(project), true, "deployment/worker")
	project.Allow = nil
	a.run(deploying(project), true, "No changes")
}
