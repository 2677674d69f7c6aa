package releases

// These tests have the cases in which a warning is not enough, because the command would succeed with lost data or a wrong result.

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// enter changes to a new checkout, from which command lines reach the cluster.
func (a *app) enter(files map[string]string) {
	a.Setenv("KUBECONFIG", a.checkout(files).Kubeconfig)
}

func (a *app) write(name, text string) {
	apitest.Must(0, os.WriteFile(name, []byte(text), 0o644))(a.T)
}

func TestUndoNeedsConsentToAnEmptyClaim(t *testing.T) {
	a := newApp(t)
	a.enter(nil)
	a.up(configMap("config", "1"), claim("data", "1Gi"))
	a.up(configMap("config", "2"))
	a.delete("persistentvolumeclaims/data")
	undo := "undo release/app --yes -n " + a.namespace
	a.run(commandLine{line: undo + " --dry-run"}, true, "persistentvolumeclaim/data was deleted, and starts empty")
	a.run(commandLine{line: undo}, false, "would not get their data back: data", "--allow empty-volume")
	a.run(commandLine{line: undo + " --allow interrupt-job"}, false, "--allow empty-volume")

	// The peer checks too: a kept volume may expire after the plan.
	request := releaseapi.UndoRequest{Release: "app"}
	_, err := a.CommitUndo(t.Context(), request, apitest.Must(a.PlanUndo(t.Context(), request))(t))
	a.wantError(err, "starts empty", "--allow empty-volume")
	a.want("configmaps/config", "data:value", "2")
	a.want("persistentvolumeclaims/data", namePath, absent)

	a.run(commandLine{line: undo + " --allow empty-volume"}, true, "starts empty")
	a.want("configmaps/config", "data:value", "1")
	a.want("persistentvolumeclaims/data", namePath, "data")
}

func TestIncompleteRestoreOfANamespaceFails(t *testing.T) {
	a := newApp(t)
	a.enter(nil)
	cluster.MustKubectl(t, "", "create", "namespace", a.namespace)
	cluster.MustKubectl(t, "", "create", "priorityclass", a.namespace, "--value=1")
	a.create(configMap("config", "1"), `{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}}`)
	apitest.Eventually(t, func() error { // admission reads the classes from a cache
		_, err := cluster.Kubectl("", "run", "urgent", "-n", a.namespace, "--image=i",
			fmt.Sprintf(`--overrides={"spec":{"priorityClassName":%q}}`, a.namespace))
		return err
	})
	a.deleteNamespace()
	cluster.MustKubectl(t, "", "delete", "priorityclass", a.namespace)
	// The second run has the refusal in its plan, and nothing else to do.
	for range 2 {
		a.run(commandLine{line: "undo --yes namespace/" + a.namespace}, false, "pod/urgent cannot be restored", "1 objects were not restored")
		a.want("configmaps/config", "data:value", "1")
	}
}

func TestDownDeletesNoVolumeWhileTheFilesAreUnreadable(t *testing.T) {
	a := newApp(t)
	const file = `{services: {web: {image: good, pull_policy: never, volumes: ["data:/data"]%s}}, volumes: {data: {%s}}}`
	a.enter(map[string]string{"compose.yaml": fmt.Sprintf(file, "", "")})
	a.run(commandLine{line: "up --yes"}, true)
	a.write("compose.yaml", fmt.Sprintf(file, `, command: "${MISSING:?}"`, "external: true"))
	a.run(commandLine{line: "down --volumes --yes"}, false, "MISSING", "-p "+a.namespace, "nothing was changed")
	a.want("deployments/web", namePath, "web")
	a.run(commandLine{line: "down --yes"}, true, "Removed release")
	if claims := a.claimNames(); claims != "data" {
		t.Fatalf("the claims are %q", claims)
	}
	a.run(commandLine{line: "down --volumes --yes -p " + a.namespace}, true)
	if claims := a.claimNames(); claims != "" {
		t.Errorf("the way out has left %q", claims)
	}
}

func TestStoredImageDoesNotReplaceThatOfThePipeline(t *testing.T) {
	a := newApp(t)
	a.enter(map[string]string{"compose.yaml": `services: {web: {image: "good:${TAG}", pull_policy: never}}`, ".env": "TAG=1"})
	a.run(commandLine{line: "up --yes"}, true)
	a.run(commandLine{line: "env import --yes"}, true)
	t.Setenv("TAG", "1")
	a.run(commandLine{line: "up --yes"}, true, "No changes")
	t.Setenv("TAG", "2")
	a.run(commandLine{line: "up --yes"}, false, "services.web.image: the image of the stored TAG would be deployed", "`peer env unset TAG`")
	a.run(commandLine{line: "env unset TAG"}, true)
	a.run(commandLine{line: "up --yes"}, true, "good:2")
}

func TestPromotionOfAnotherBuildNeedsConsent(t *testing.T) {
	a := newApp(t)
	staging := (&app{T: t, namespace: a.namespace + "-staging"}).as("admin", "system:masters")
	a.enter(map[string]string{
		"compose.yaml": "services: {web: {image: good, pull_policy: never}}", "compose.staging.yaml": "services: {web: {}}",
		"Dockerfile": "FROM scratch",
	})
	staging.run(commandLine{line: "up --yes --stage staging"}, true)
	a.write("compose.yaml", "services: {web: {build: {context: ., args: {API: production}}}}")
	a.write("compose.staging.yaml", "services: {web: {build: {args: {API: staging}}}}")
	a.run(commandLine{line: "up --yes --images-from staging"}, false, "services.web.build: differs in release", "--allow other-build")
	// The next obstacle shows that the flag has ended this one.
	a.run(commandLine{line: "up --yes --images-from staging --allow other-build"}, false, "the server has no registry")
}

func TestUnsavedVariableNamesFailTheCommand(t *testing.T) {
	a := newApp(t)
	a.enter(map[string]string{"compose.yaml": `services: {web: {image: good, pull_policy: never, environment: [KEY]}}`, ".env": "KEY=1"})
	cluster.MustKubectl(t, "", "create", "namespace", a.namespace)
	name := releaseapi.OneOffPrefix + "inputs." + a.namespace
	a.create(`{apiVersion: v1, kind: ConfigMap, metadata: {name: ` + name + `}, immutable: true, data: {inputs: "{}"}}`)
	a.run(commandLine{line: "up --yes"}, false, "is ready", "their names were not saved", "run the command again")
	a.delete("configmaps/" + name)
	a.run(commandLine{line: "up --yes"}, true, "No changes")
	a.want("configmaps/"+name, namePath, name)
}

const withMountedFile = `services: {web: {image: good, pull_policy: never, volumes: ["./app.ini:/app.ini"]}}`

func TestRunOnTheFilesOfAnotherCheckoutNeedsConsent(t *testing.T) {
	a := newApp(t)
	a.enter(map[string]string{"compose.yaml": withMountedFile, "app.ini": "1"})
	a.run(commandLine{line: "up --yes"}, true)
	a.enter(map[string]string{"compose.yaml": withMountedFile, "app.ini": "2"})
	a.run(commandLine{line: "compose --allow other-origin run web"}, false, "they came from another checkout", "--allow deployed-files")
	a.run(commandLine{line: "compose --allow other-origin --allow deployed-files --dry-run run web"}, true, "sees the deployed files")
}

func TestRestartFailsWithoutTheEditsOfItsDirectory(t *testing.T) {
	a := newApp(t)
	file := strings.Replace(withMountedFile, ":/app.ini", ":/app.ini:ro", 1)
	restart := func(files map[string]string, deploys bool) error {
		project := a.checkout(files)
		project.Allow = []string{"other-origin"}
		if deploys {
			a.run(deploying(project), true)
			apitest.Must(0, os.Remove("app.ini"))(t)
		}
		restarted := false
		opened := apitest.Must(project.Open(t.Context(), &connect.Source{}))(t)
		std := stdio.Streams{Out: io.Discard, Err: io.Discard}
		apitest.Must(0, opened.CheckOrigin(t.Context(), std))(t)
		err := opened.WithEdits(t.Context(), std, []string{"web"}, func([]string) error {
			restarted = true
			return nil
		})
		if !restarted {
			t.Fatal(errors.Join(errors.New("the service was not restarted"), err))
		}
		return err
	}
	a.wantError(restart(map[string]string{"compose.yaml": file, "app.ini": "1"}, true), "have their deployed files", "./app.ini does not exist")
	if err := restart(map[string]string{"compose.yaml": file}, false); err != nil {
		t.Errorf("in another checkout: %v", err)
	}
}

func TestDownNeedsConsentToUnsavedPins(t *testing.T) {
	a := newApp(t)
	a.enter(map[string]string{"compose.yaml": `services: {web: {image: good, pull_policy: never}}`})
	a.run(commandLine{line: "up --yes"}, true)
	a.create(`{apiVersion: v1, kind: ConfigMap, metadata: {name: ` + releaseapi.OneOffPrefix + "pins." + a.namespace + `}, data: {pins: damaged}}`)
	a.run(commandLine{line: "down --yes"}, false, "their pins cannot be saved", "--allow moved-tag")
	a.want("deployments/web", namePath, "web")
	a.run(commandLine{line: "down --yes --allow moved-tag"}, true, "Removed release")
}
