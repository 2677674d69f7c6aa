package releases

import (
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/stdio"
	"shoal/cli/client/undo"
	"shoal/cli/client/up"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

func TestCommitDoesNothingThatItsPlanDidNotShow(t *testing.T) {
	a := newApp(t)
	app := func(image string) []string {
		return []string{deployment("web", image), deployment("db", "good", "replicas: 1,"), configMap("settings", "a"), claim("rows", "1Gi")}
	}
	patch := func(body string) func() {
		return func() {
			deployments := admin.AppsV1().Deployments(a.namespace)
			apitest.Must(deployments.Patch(t.Context(), "db", types.StrategicMergePatchType, []byte(body), metav1.PatchOptions{}))(t)
		}
	}
	for effect, meanwhile := range map[string]func(){
		"restart deployment/db":                 patch(`{"spec":{"template":{"spec":{"containers":[{"name":"main","image":"hotfix"}]}}}}`),
		"change spec.replicas of deployment/db": patch(`{"spec":{"replicas":0}}`),
		"create persistentvolumeclaim/rows": func() {
			apitest.Must(0, admin.CoreV1().PersistentVolumeClaims(a.namespace).Delete(t.Context(), "rows", metav1.DeleteOptions{}))(t)
			a.releaseClaims(t.Context())
		},
	} {
		a.up(app("good")...)
		request := a.request(app("next")...)
		plan := apitest.Must(a.Plan(t.Context(), "app", request))(t)
		meanwhile()
		_, err := a.Commit(t.Context(), "app", request, plan)
		a.wantError(err, "the commit would "+effect, "nothing was applied")
		if !apierrors.IsConflict(err) {
			t.Errorf("%v is no conflict", err)
		}
		a.want("deployments/web", imagePath, "good")
		a.up(app("next")...)
	}

	// What the commit leaves alone does not outdate the plan.
	request := a.request(app("last")...)
	plan := apitest.Must(a.Plan(t.Context(), "app", request))(t)
	patch(`{"metadata":{"labels":{"team":"data"}}}`)()
	a.finish(apitest.Must(a.Commit(t.Context(), "app", request, plan))(t).Release, releaseapi.Good)
}

const variableProject = `
services:
  web: {image: "${IMAGE:-good}", pull_policy: never, environment: ["MODE=${MODE}", "GREETING=${GREETING:-hello}"]}
  db: {image: good, pull_policy: never, environment: [DB_PASSWORD]}
`

func (a *app) deployVariables() (project up.Project, env up.EnvFlags) {
	project = a.checkout(map[string]string{"compose.yaml": variableProject})
	env = up.EnvFlags{Flags: project.Flags}
	a.run(envSet(env, false, "MODE=one", "DB_PASSWORD=first"), true)
	a.run(deploying(project), true)
	return project, env
}

func deployingValue(name, value string) releaseapi.Request {
	return releaseapi.Request{Variables: &releaseapi.VariablesRequest{Set: map[string]string{name: value}, Deploy: true}}
}

func TestPlanCoversTheStoredVariables(t *testing.T) {
	a := newApp(t)
	_, env := a.deployVariables()
	for _, mode := range []string{"two", "one"} { // the second plan changes nothing
		plan := apitest.Must(a.Plan(t.Context(), a.namespace, deployingValue("MODE", mode)))(t)
		a.run(envSet(env, false, "DB_PASSWORD=next"), true)
		_, err := a.Commit(t.Context(), a.namespace, deployingValue("MODE", mode), plan)
		a.wantError(err, "the stored variables of release "+a.namespace+" were changed since the plan", "nothing was applied")
		a.wantStored("MODE", "one")
		a.wantEnvironment(map[string]string{"MODE": "one"})
		a.run(&up.EnvResetCommand{EnvFlags: env, Names: []string{"DB_PASSWORD"}}, true)
		a.wantStored("DB_PASSWORD", "first")
	}
	a.run(&up.EnvResetCommand{EnvFlags: env, Names: []string{"TYPO"}}, false, "no deployed service gets a stored TYPO")
}

func TestUndoneValueDoesNotComeBack(t *testing.T) {
	a := newApp(t)
	project, env := a.deployVariables()
	undoing := &undo.Command{Consent: stdio.Consent{Yes: true}, Flags: project.Flags}
	a.run(envSet(env, true, "GREETING=new", "DB_PASSWORD=$econd"), true)
	a.run(undoing, true, "Also revert the stored DB_PASSWORD, GREETING.")
	a.wantStored("DB_PASSWORD", "first")
	a.run(undoing, true, "Also revert the stored DB_PASSWORD.")
	a.wantStored("DB_PASSWORD", "$econd")
	a.run(undoing, true)
	a.run(deploying(project), true, "No changes")
	a.run(envSet(env, true, "MODE=two"), true, "Deploy the stored MODE with")
	a.wantEnvironment(map[string]string{"MODE": "two", "GREETING": "hello"})

	a.run(envSet(env, false, "IMAGE=next"), true)
	a.run(deploying(project), true)
	a.run(undoing, true, "Also revert the stored IMAGE.")
	a.run(deploying(project), true, "No changes")
}

func TestRolledBackValueDoesNotComeBack(t *testing.T) {
	a := newApp(t)
	project, env := a.deployVariables()

	// The user has the value of a failed command at hand. The value that was stored earlier may exist nowhere else.
	a.run(envSet(env, false, "DB_PASSWORD=precious"), true)
	plan := apitest.Must(a.Plan(t.Context(), a.namespace, deployingValue("GREETING", "crash")))(t)
	failed := apitest.Must(a.Commit(t.Context(), a.namespace, deployingValue("GREETING", "crash"), plan))(t).Release
	const crash = `{"spec":{"template":{"spec":{"containers":[{"name":"web","image":"bad"}]}}}}`
	apitest.Must(admin.AppsV1().Deployments(a.namespace).Patch(t.Context(), "web", types.StrategicMergePatchType, []byte(crash),
		metav1.PatchOptions{}))(t)
	a.finish(failed, releaseapi.RolledBack)
	a.wantStored("GREETING", "")
	a.wantStored("DB_PASSWORD", "precious")
	for _, mode := range []string{"two", "three"} {
		a.run(envSet(env, true, "MODE="+mode), true, "Deploy the stored MODE with", "DB_PASSWORD keeps its deployed value")
		a.wantEnvironment(map[string]string{"MODE": mode, "GREETING": "hello"})
	}
	a.run(envSet(env, true, "DB_PASSWORD=precious"), true, "Deploy the stored DB_PASSWORD with")
	a.run(deploying(project), true, "No changes")

	// A deployment that fails for another reason is tried again with the same values.
	a.run(envSet(env, false, "IMAGE=bad", "MODE=four"), true)
	a.run(deploying(project), false, "rolled back")
	a.run(&up.EnvResetCommand{EnvFlags: env, Names: []string{"IMAGE"}}, true)
	a.run(deploying(project), true)
	a.wantEnvironment(map[string]string{"MODE": "four"})
}
