package releases

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/cli/client/undo"
	"shoal/cli/client/up"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// checkout makes a new directory with files the current one, and returns the flags of a command there. The project has the name of the namespace.
func (a *app) checkout(files map[string]string) up.Project {
	dir := filepath.Join(a.TempDir(), a.namespace)
	apitest.Must(0, os.Mkdir(dir, 0o755))(a.T)
	for name, text := range files {
		apitest.Must(0, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))(a.T)
	}
	a.Chdir(dir)
	return a.flags()
}

// flags are those of a command in the current directory.
func (a *app) flags() up.Project {
	return up.Project{Consent: stdio.Consent{Yes: true}, Flags: connect.Flags{Kubeconfig: apitest.Must(cluster.Kubeconfig())(a.T)}}
}

// wantEnvironment checks the variables of the service web.
func (a *app) wantEnvironment(want map[string]string) {
	a.Helper()
	web := apitest.Must(admin.AppsV1().Deployments(a.namespace).Get(a.Context(), "web", metav1.GetOptions{}))(a.T)
	name := web.Spec.Template.Spec.Containers[0].EnvFrom[0].SecretRef.Name
	data := apitest.Must(admin.CoreV1().Secrets(a.namespace).Get(a.Context(), name, metav1.GetOptions{}))(a.T).Data
	for key, value := range want {
		if string(data[key]) != value {
			a.Errorf("%s is %q in namespace %s, want %q", key, data[key], a.namespace, value)
		}
	}
}

// withInput gives a command a standard input, and the warnings about its target.
type withInput struct {
	command
	input string
}

func (w withInput) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	var warnings bytes.Buffer
	source.Warn = func(text string) { warnings.WriteString(text + "\n") }
	std.In = strings.NewReader(w.input)
	defer func() { _, _ = warnings.WriteTo(std.Err) }() // a buffer
	return w.command.Run(ctx, source, std)
}

const withVariables = `services: {web: {image: good, pull_policy: never, command: "serve ${API_KEY}",
  environment: ["API_KEY=${API_KEY}", "SIGNING=${SIGNING:-dev}", SMTP]}}`

func TestFreshClone(t *testing.T) {
	a := newApp(t)
	values := map[string]string{"API_KEY": "hunter2", "SIGNING": "a$b", "SMTP": "one\ntwo"}
	owner := map[string]string{"compose.yaml": withVariables, ".env": "\ufeffAPI_KEY=hunter2\r\nSIGNING='a$b'\r\nSMTP=\"one\\ntwo\"\r\n"}
	clone := map[string]string{"compose.yaml": withVariables}
	project := a.checkout(owner)
	env := up.EnvFlags{Flags: project.Flags}
	a.run(deploying(project), true)
	if pod := a.get("deployments/web", "spec:template"); strings.Contains(pod, "hunter2") {
		t.Errorf("the pod shows the secret: %s", pod)
	}

	a.checkout(clone)
	a.run(deploying(project), false, "API_KEY, SIGNING, SMTP from .env", "`peer env import`", "--allow unset-variable")
	a.wantEnvironment(values)
	inputs := admin.CoreV1().ConfigMaps(a.namespace)
	apitest.Must(0, inputs.Delete(t.Context(), "shoal.run.inputs."+a.namespace, metav1.DeleteOptions{}))(t) // as version 0.5 left it
	a.run(deploying(project), false, "there is no env file, and API_KEY, SIGNING, SMTP are not set", "--allow unset-variable")

	a.checkout(owner)
	a.run(deploying(project), true, "No changes")
	a.run(&up.EnvImportCommand{EnvFlags: env, Consent: stdio.Consent{DryRun: true}}, true, "added   API_KEY", "Nothing was changed")
	a.run(&up.EnvImportCommand{EnvFlags: env}, true, "added   API_KEY")
	a.checkout(clone)
	a.run(deploying(project), true, "No changes")
	a.run(withInput{&up.EnvImportCommand{EnvFlags: env, Path: new("-")}, "SMTP=other\nNEW=1"}, false, "other values for SMTP", "--yes")
	a.run(withInput{&up.EnvImportCommand{EnvFlags: env, Path: new("-")}, "NEW=1\nA[0]=x"}, false, "line 2: the name of a variable")
	a.run(withInput{&up.EnvImportCommand{EnvFlags: env, Path: new("-")}, "API_KEY=hunter2\nCOMPOSE_FILE=x"}, true, "COMPOSE_FILE is not stored")
	a.run(&up.EnvSetCommand{EnvFlags: env, Variables: []string{"COMPOSE_FILE=x"}}, false, "COMPOSE_FILE cannot be stored")
	a.run(&up.EnvSetCommand{EnvFlags: env, Variables: []string{"NEW", "hunter2"}}, false, "NAME=VALUE")
	if out := a.run(&up.EnvListCommand{EnvFlags: env}, true); out != "API_KEY\nSIGNING\nSMTP\n" {
		t.Errorf("after the refused commands, the list is:\n%s", out)
	}

	a.run(withInput{&up.EnvSetCommand{EnvFlags: env, Variables: []string{"SIGNING"}}, "new\n"}, true, "changed SIGNING")
	a.run(deploying(project), true, "changes SIGNING")
	a.run(&up.EnvUnsetCommand{EnvFlags: env, Names: []string{"SMTP"}}, true, "removed SMTP")
	a.run(&undo.Command{Consent: stdio.Consent{DryRun: true}, Flags: project.Flags}, true, "Also revert the stored SIGNING.")
	a.run(&undo.Command{Consent: stdio.Consent{Yes: true}, Flags: project.Flags}, true, "Also revert the stored SIGNING.")
	a.wantEnvironment(values)
	a.run(&up.DownCommand{Project: project}, true, "the stored variables stay")
	a.run(deploying(project), true, "had values for SMTP from the stored variables, and this one has none")
	a.wantEnvironment(map[string]string{"API_KEY": "hunter2", "SIGNING": values["SIGNING"], "SMTP": ""})

	apitest.Must(0, admin.CoreV1().Secrets(a.namespace).Delete(t.Context(), releaseapi.VariablesSecret(a.namespace), metav1.DeleteOptions{}))(t)
	a.run(deploying(project), false, "API_KEY, SIGNING from the stored variables")
	project.Allow = []string{"unset-variable"}
	a.run(deploying(project), true)
	a.wantEnvironment(map[string]string{"SIGNING": "dev"})
}

// inContext returns flags whose context names a namespace.
func (a *app) inContext(project up.Project, namespace string) up.Project {
	config := apitest.Must(clientcmd.LoadFromFile(project.Kubeconfig))(a.T)
	config.Contexts[config.CurrentContext].Namespace = namespace
	project.Kubeconfig = filepath.Join(a.TempDir(), "kubeconfig")
	apitest.Must(0, clientcmd.WriteToFile(*config, project.Kubeconfig))(a.T)
	return project
}

func TestStage(t *testing.T) {
	a := newApp(t)
	staging := (&app{T: t, namespace: "stage-staging"}).as("admin", "system:masters")
	files := map[string]string{
		"compose.yaml": `services: {web: {image: good, pull_policy: never, environment: ["A=${A:?}", B],
  x-shoal: {url: "http://stage.example", port: 80}}}`,
		".env": "A=production\nB=production", "compose.staging.yaml": "services: {web: {}}",
	}
	production := a.checkout(files)
	a.run(deploying(production), true, "of cluster test (")
	stage := production
	stage.Stage = "staging"
	for name, value := range map[string]string{"staging": "A=staging", "preview": "A=preview"} {
		a.run(&up.EnvSetCommand{EnvFlags: up.EnvFlags{Stage: &name, Flags: stage.Flags}, Variables: []string{value}}, true, "added   A")
	}
	a.want("secrets/"+releaseapi.PreviewVariablesSecret("stage"), namePath, "shoal.preview-env.stage")
	a.run(&up.EnvListCommand{EnvFlags: up.EnvFlags{Flags: stage.Flags}}, true, "No variables are stored")
	a.run(&up.EnvListCommand{EnvFlags: up.EnvFlags{Stage: new(""), Flags: stage.Flags}}, false, "the stage is empty")
	staging.run(deploying(stage), false, "would share the URL stage.example/ with project stage", "--allow same-url")
	files["compose.staging.yaml"] = `services: {web: {x-shoal: {url: "http://stage.example"}}}`
	a.checkout(files)
	staging.run(deploying(stage), false, "stage.example/ belongs to ingress/web in namespace stage", "--allow same-url")
	green := deploying(production)
	green.ProjectName = "stage-green"
	green.DryRun = true
	if out := a.run(green, true, "ingress/web in namespace stage has the same URL"); strings.Contains(out, "--allow same-url") {
		t.Errorf("a switch to another project needs consent:\n%s", out)
	}

	files["compose.staging.yaml"] = `services: {web: {x-shoal: {url: "http://staging.example"}}}`
	delete(files, ".env")
	a.checkout(files)
	staging.run(deploying(a.inContext(stage, "stage")), true, "release stage-staging in namespace stage-staging")
	staging.wantEnvironment(map[string]string{"A": "staging", "B": ""})
	a.wantEnvironment(map[string]string{"A": "production"})
	a.run(&undo.ListCommand{Stage: "staging", Flags: stage.Flags}, true, "stage-staging")
	a.run(&undo.ListCommand{Flags: stage.Flags}, true, "stage  ")
	if found := apitest.Must(production.Open(t.Context(), &connect.Source{}))(t); found.Namespace != "stage" {
		t.Errorf("without the required variable, the project is in %s", found.Namespace)
	}

	ambiguous := a.inContext(production, "stage-staging")
	for _, c := range []command{
		deploying(ambiguous), &up.DownCommand{Project: ambiguous, Volumes: true}, &undo.Command{Consent: stdio.Consent{Yes: true}, Flags: ambiguous.Flags},
		&undo.ListCommand{Flags: ambiguous.Flags}, &up.EnvSetCommand{EnvFlags: up.EnvFlags{Flags: ambiguous.Flags}, Variables: []string{"A=1"}},
	} {
		a.run(c, false, "which has a copy of it", "choose with `-n stage` or `--stage staging`")
	}
	a.run(withInput{command: &undo.ListCommand{Flags: a.inContext(production, "tools").Flags}}, true, "stage  ", "and not namespace tools")
	a.run(&undo.Command{Consent: stdio.Consent{Yes: true}, Namespace: "stage", Stage: "staging", Flags: stage.Flags}, false, "the namespace of the project itself")

	files["compose.staging.yaml"] += "\nx-shoal: {cluster: test-eu}"
	a.checkout(files)
	staging.run(deploying(stage), false, "belongs in cluster test-eu", "has no name")
	settings := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: releaseapi.SettingsSecret}}
	settings.StringData = map[string]string{"cluster-name": "prod-eu"}
	secrets := admin.CoreV1().Secrets(metav1.NamespaceSystem)
	apitest.Must(secrets.Create(t.Context(), settings, metav1.CreateOptions{}))(t)
	t.Cleanup(func() {
		apitest.Must(0, secrets.Delete(context.Background(), settings.Name, metav1.DeleteOptions{}))(t)
	})
	member := a.user("member", "configmaps")
	apitest.Eventually(t, func() error {
		name, err := member.ClusterName(t.Context(), "stage")
		if err == nil && name != "prod-eu" {
			err = errors.New("the name is " + name)
		}
		return err
	})
	staging.run(&up.DownCommand{Project: stage}, false, "context test is cluster prod-eu")
	a.run(&up.DownCommand{Project: production}, true, "of cluster prod-eu (")
	stage.ProjectName = "stage"
	staging.run(&up.DownCommand{Project: stage}, true, "Removed release stage-staging")
}

func TestPromotion(t *testing.T) {
	a := newApp(t)
	staging := (&app{T: t, namespace: "promotion-staging"}).as("admin", "system:masters")
	production := a.checkout(map[string]string{
		"compose.yaml": `services: {web: {image: "${WEB:-good}", pull_policy: never}}`, "compose.staging.yaml": "services: {web: {}}",
	})
	stage := production
	stage.Stage = "staging"
	promoting := func(project up.Project) *up.Command {
		command := deploying(project)
		command.ImagesFrom = "staging"
		return command
	}
	t.Setenv("WEB", "bad")
	staging.run(deploying(stage), false, "it crashes")
	t.Setenv("WEB", "good")
	a.run(promoting(production), false, "is Failed, and only the images of a good revision are promoted")
	staging.run(promoting(stage), false, "which this command deploys")
	staging.run(deploying(stage), true)
	a.run(promoting(production), true, "The images are those of revision 2 of release promotion-staging", "without both Git commits")
}
