package releases

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"shoal/cli/client/up"
	"shoal/peer/api/apitest"
)

// by returns the flags with the credential of another administrator.
func (a *app) by(name string, project up.Project) up.Project {
	remote := apitest.Must(cluster.Remote(name, "system:masters"))(a.T)
	config := apitest.Must(clientcmd.LoadFromFile(project.Kubeconfig))(a.T)
	user := config.AuthInfos[config.Contexts[config.CurrentContext].AuthInfo]
	user.ClientCertificateData, user.ClientKeyData = remote.CertData, remote.KeyData
	project.Kubeconfig = filepath.Join(a.TempDir(), "kubeconfig")
	apitest.Must(0, clientcmd.WriteToFile(*config, project.Kubeconfig))(a.T)
	return project
}

// Docker Compose replaces the containers of another directory with the same name: https://github.com/docker/compose/issues/2120
func TestNamesakeOfAnotherUserNeedsConsent(t *testing.T) {
	a := newApp(t)
	files := func(key, word string) map[string]string {
		return map[string]string{"compose.yaml": key + "\nservices: {web: {image: good, pull_policy: never, command: [" + word + "]}}"}
	}
	path := os.Getenv("PATH") // a command leaves only Git in it
	const refused = "only the name of its directory"
	a.run(deploying(a.by("anna", a.checkout(files("", "laptop")))), true)
	a.run(deploying(a.by("anna", a.checkout(files("", "archive")))), true)
	a.run(deploying(a.by("cleo", a.flags())), true) // Anna's directory

	template := a.get("deployments/web", "spec:template")
	ben := a.by("ben", a.checkout(files("", "other")))
	a.run(deploying(ben), false, refused, "--allow other-origin", "add `name: "+a.namespace+"`")
	a.run(&up.DownCommand{Project: ben}, false, refused)
	a.want("deployments/web", "spec:template", template)
	a.run(deploying(a.by("anna", a.checkout(files("", "again")))), true)
	a.run(deploying(a.by("ci", a.checkout(files("name: "+a.namespace, "named")))), true)

	a.checkout(files("", "tracked"))
	t.Setenv("PATH", path)
	a.inRepository()("commit")
	a.run(deploying(a.by("anna", a.flags())), true)
	source := apitest.Must(filepath.Abs("."))(t)
	clone := a.by("runner", a.checkout(nil))
	t.Setenv("PATH", path)
	a.inRepository()("git pull -q " + source + "; sed -i s/tracked/cloned/ compose.yaml; commit")
	a.run(deploying(clone), true)
}

func TestSecretOfTheShellIsNotEmptied(t *testing.T) {
	a := newApp(t)
	const text = `services: {web: {image: good, pull_policy: never, environment: {APP_KEY: "${APP_KEY:-}", DEBUG: "${DEBUG:-}", A: "${A_TOKEN:-}"}}}`
	project := a.checkout(map[string]string{"compose.yaml": text, ".env": "A_TOKEN=a"})
	t.Setenv("APP_KEY", "key")
	t.Setenv("DEBUG", "1")
	a.run(deploying(project), true)
	t.Setenv("DEBUG", "")
	a.checkout(map[string]string{"compose.yaml": text, ".env": ""})
	a.run(deploying(project), true)
	t.Setenv("APP_KEY", "")
	a.run(deploying(project), false, "APP_KEY from the shell", "--allow unset-variable")
	a.wantEnvironment(map[string]string{"APP_KEY": "key", "DEBUG": "", "A": ""})
	project.Allow = []string{"unset-variable"}
	a.run(deploying(project), true)
	a.wantEnvironment(map[string]string{"APP_KEY": ""})
}

func TestVolumeOfAnotherNamespaceNeedsConsent(t *testing.T) {
	a := newApp(t)
	dump := (&app{T: t, namespace: "dump-" + a.namespace}).as("admin", "system:masters")
	files := func(volume string) map[string]string {
		return map[string]string{"compose.yaml": `{services: {web: {image: good, pull_policy: never, volumes: ["rows:/rows"]}}, volumes: {rows: ` +
			volume + `}}`}
	}
	a.run(deploying(a.checkout(files("{}"))), true)
	project := dump.checkout(files("{name: " + a.namespace + "_rows}"))
	dump.run(deploying(project), false, "another namespace has the volume "+a.namespace+"_rows", "--allow empty-volume")
	dump.checkout(files("{name: own-" + a.namespace + "}"))
	dump.run(deploying(project), true)
}

// `peer env set --deploy` knows nothing of the words that the conversion has moved into a Secret.
func TestDeployedVariableKeepsHiddenWords(t *testing.T) {
	a := newApp(t)
	project := a.checkout(map[string]string{".env": "PASSWORD=hunter2\nLEVEL=info", "compose.yaml": `
services:
  web: {image: good, pull_policy: never, environment: [LEVEL], command: [serve, "--pass=${PASSWORD}"]}
  migrate: {image: good, pull_policy: never, command: [migrate, "${PASSWORD}"], x-shoal: {job: true}}`})
	a.run(deploying(project), true)
	env := up.EnvFlags{Flags: project.Flags}
	a.run(&up.EnvSetCommand{EnvFlags: env, Variables: []string{"LEVEL=debug"}, Deploy: true, Timeout: time.Minute}, true)
	a.wantEnvironment(map[string]string{"LEVEL": "debug", "SHOAL_WORD_1": "--pass=hunter2"})
	a.run(deploying(project), true, "No changes")
}

func TestNamesakeWithFewerServicesRemovesNothing(t *testing.T) {
	a := newApp(t)
	const db = `db: {image: good, pull_policy: never, volumes: ["rows:/rows"]}`
	a.enter(map[string]string{"compose.yaml": `{services: {` + db + `, web: {image: good, pull_policy: never}}, volumes: {rows: {}}}`})
	a.run(commandLine{line: "up --yes"}, true)
	a.enter(map[string]string{"compose.yaml": `{services: {` + db + `}, volumes: {rows: {}}}`})
	a.run(commandLine{line: "compose up -d --force-recreate"}, true) // it removes nothing, and must not clear the way
	for _, line := range []string{"down -v --yes", "down --yes", "up --yes", "compose down -v --yes", "compose up -d --remove-orphans"} {
		a.run(commandLine{line: line}, false, "(service web)", "--allow other-origin")
	}
	a.write("compose.yaml", `services: {db: {image: "${UNSET:?}"}}`)
	a.run(commandLine{line: "down --yes"}, false, "(service web)")
	a.write("compose.yaml", `{services: {`+db+`}, volumes: {rows: {}}}`)
	a.want("deployments/web", namePath, "web")
	a.run(commandLine{line: "up --yes --allow other-origin"}, true)
	a.run(commandLine{line: "down --yes"}, true)
}

func TestSecretIsNotEmptiedOrReplacedByItsDefault(t *testing.T) {
	a := newApp(t)
	a.enter(map[string]string{"key": "k", "compose.yaml": `
services: {web: {image: good, pull_policy: never, secrets: [tok, key], environment: {P: "${DB_PASSWORD:-changeme}", API_TOKEN: "${T:-x}"}}}
secrets: {tok: {environment: TOK}, key: {file: key}}`})
	deploy := commandLine{line: "up --yes"}
	t.Setenv("TOK", "a")
	t.Setenv("DB_PASSWORD", "hunter2")
	t.Setenv("T", "a long one")
	a.run(deploy, true)
	t.Setenv("TOK", "")
	a.run(deploy, false, "TOK from the shell", "--allow unset-variable")
	t.Setenv("TOK", "a")
	apitest.Must(0, os.Unsetenv("DB_PASSWORD"))(t)
	a.run(deploy, false, "DB_PASSWORD from the shell", "--allow unset-variable")
	t.Setenv("DB_PASSWORD", "hunter2")
	apitest.Must(0, os.Unsetenv("T"))(t)
	a.run(deploy, false, "had T from the shell", "--allow unset-variable")
	t.Setenv("T", "a long one")
	a.write("key", "")
	a.run(deploy, false, "key is empty", "--allow unset-variable")
	a.run(commandLine{line: "up --yes --allow unset-variable"}, true)
	a.run(deploy, true, "No changes")
	a.wantEnvironment(map[string]string{"P": "hunter2"})
}
