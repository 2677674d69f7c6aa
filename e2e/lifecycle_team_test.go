package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/wire/releaseapi"
)

// variablesOf returns what the Deployment of a service gives its containers.
func (l *lifecycle) variablesOf(namespace, service string) (container corev1.Container, variables map[string][]byte) {
	l.t.Helper()
	deployment, err := l.api().AppsV1().Deployments(namespace).Get(l.t.Context(), service, metav1.GetOptions{})
	must(l.t, err)
	container = deployment.Spec.Template.Spec.Containers[0]
	secret, err := l.api().CoreV1().Secrets(namespace).Get(l.t.Context(), container.EnvFrom[0].SecretRef.Name, metav1.GetOptions{})
	must(l.t, err)
	return container, secret.Data
}

// checkPassword follows each deployment of the whole project: no checkout has the stored password, and every service must.
func (l *lifecycle) checkPassword() {
	l.t.Helper()
	for _, s := range l.services {
		if _, variables := l.variablesOf(lifecycleApp, s.name); string(variables["PASSWORD"]) != l.password {
			l.t.Errorf("%s has the password %q, want %q", s.name, variables["PASSWORD"], l.password)
		}
	}
}

// readPassword follows an undo, which reverts the stored password too.
func (l *lifecycle) readPassword() {
	secret, err := l.api().CoreV1().Secrets(lifecycleApp).Get(l.t.Context(), releaseapi.VariablesSecret(lifecycleApp), metav1.GetOptions{})
	must(l.t, err)
	l.password = string(secret.Data["PASSWORD"])
}

func (l *lifecycle) refuses(line string, texts ...string) {
	l.t.Helper()
	output, succeeded := l.command(line, "")
	wants(l.t, output, texts...)
	if succeeded {
		l.t.Errorf("peer %s was not refused:\n%s", line, output)
	}
}

// storeVariables moves a password from .env into the cluster. A checkout without the file is refused before that, and changes nothing after it.
func (l *lifecycle) storeVariables() {
	if l.password != "" {
		l.password += "x"
		l.succeeds("env set PASSWORD=%s", l.password)
		l.up()
		return
	}
	before := l.composeFile()
	l.password = "pa$$word"
	l.saveEdit(before)
	l.write(l.t, ".env", "PASSWORD='"+l.password+"'\r\n")
	l.up()
	saved := filepath.Join(l.t.TempDir(), "saved.env")
	l.note("mv .env %s", saved)
	must(l.t, os.Rename(filepath.Join(l.dir, ".env"), saved))
	l.refuses("up --yes", "PASSWORD from .env", "--allow unset-variable")
	l.succeeds("env import %s", saved)
	wants(l.t, l.succeeds("up --yes"), "No changes")
}

// deployVariable changes the password without the files. They are deployed first, so the next deployment has nothing to do.
func (l *lifecycle) deployVariable() {
	if l.password == "" {
		l.storeVariables()
	} else {
		l.up()
	}
	l.password += "y"
	l.succeeds("env set PASSWORD=%s --deploy --timeout 3m", l.password)
	l.checkPassword()
	wants(l.t, l.succeeds("up --yes"), "No changes")
}

// deployTwiceAtOnce starts `peer up` in two checkouts with different edits. The app must end with all of one of them.
func (l *lifecycle) deployTwiceAtOnce() {
	l.up()
	colleague := &lifecycle{project: &project{cluster: l.cluster, name: l.name, dir: l.clone()}, t: l.t, path: l.path}
	for _, who := range []*lifecycle{colleague, l} {
		for _, s := range l.services {
			s.variable++
		}
		who.write(l.t, "compose.yaml", l.composeFile())
	}
	var output [2]string
	var succeeded [2]bool
	var deployers sync.WaitGroup
	for i, who := range []*lifecycle{l, colleague} {
		deployers.Go(func() { output[i], succeeded[i] = who.command("up --yes --timeout 3m", "") })
	}
	deployers.Wait()
	l.note("# at the same time, in %s:\n%s", colleague.dir, strings.Join(colleague.commands, "\n"))
	l.awaitRelease()
	behind := map[int]bool{} // 0 for the owner's edit, 1 for the colleague's
	for _, s := range l.services {
		_, variables := l.variablesOf(lifecycleApp, s.name)
		for i := range 2 {
			if string(variables["VARIABLE"]) == fmt.Sprint(s.variable-i) {
				behind[i] = true
			}
		}
	}
	if len(behind) != 1 || behind[0] && !succeeded[0] || behind[1] && !succeeded[1] {
		l.t.Errorf("the app has the edits %v, and the deployments succeeded: %v\n%s\n%s", behind, succeeded, output[0], output[1])
	}
	l.checkPassword()
}

// deployStage runs a copy of the app beside it, and deletes the copy with its volumes. The app must notice neither.
func (l *lifecycle) deployStage() {
	l.up()
	const namespace = lifecycleApp + "-staging"
	stage := "services:\n"
	for _, s := range l.services {
		stage += fmt.Sprintf("  %s: {ports: !override [\"%d:8080\"]}\n", s.name, s.port+100)
	}
	l.refuses("up --yes --stage=", "the stage is empty")
	l.refuses("up --yes --stage stagign", "there is no stage stagign")
	l.write(l.t, "compose.staging.yaml", stage)
	l.succeeds("env set --stage staging PASSWORD=staging")
	l.succeeds("up --yes --stage staging")
	s := l.anyService()
	if _, variables := l.variablesOf(namespace, s.name); l.password != "" && string(variables["PASSWORD"]) != "staging" {
		l.t.Errorf("the stage has the password %q", variables["PASSWORD"])
	}
	wants(l.t, l.succeeds("releases --stage staging"), namespace)
	wants(l.t, l.succeeds("why %s --stage staging -o json", s.name), `"namespace": "`+namespace+`"`)
	wants(l.t, l.succeeds("why %s -o json", s.name), `"namespace": "`+lifecycleApp+`"`)
	l.succeeds("logs --stage staging %s", s.name)
	l.succeeds("ps --stage staging")
	l.refuses("down --yes --volumes --namespace=", "--namespace is empty")
	wants(l.t, l.succeeds("down --yes --volumes --stage staging"), "Removed release "+namespace)
	wants(l.t, l.succeeds("env list --stage staging"), "PASSWORD")
	wants(l.t, l.succeeds("up --yes"), "No changes")
}

// promoteImages deploys a second project, whose image is in the namespace of its stage, and then deletes that namespace.
func (l *lifecycle) promoteImages() {
	const file = `services: {web: {image: "shoal.internal/store-staging/web:1", environment: {A: a}, stop_grace_period: 1s,
  deploy: {update_config: {monitor: 1s}}}}`
	store := newProject(l.t, l.cluster, "store", map[string]string{"compose.yaml": file, "compose.staging.yaml": "services: {web: {}}"})
	l.inDirectory(store.dir, func() {
		l.refuses("up --yes --images-from staging", "there is no release store-staging")
		l.succeeds("env set --stage staging A=a") // it creates the namespace
		l.succeeds("image push -n store-staging %s web:1", tools.image)
		l.clone()
		l.succeeds("up --yes --stage staging")
		tested, _ := l.variablesOf("store-staging", "web")
		l.clone() // a commit that changes nothing
		l.refuses("up --yes --images-from staging", "--allow other-commit")
		wants(l.t, l.succeeds("up --yes --stage staging"), "No changes")
		l.succeeds("up --yes --images-from staging")
		_, digest, _ := strings.Cut(tested.Image, "@")
		if promoted, _ := l.variablesOf("store", "web"); promoted.Image != "shoal.internal/store/web@"+digest {
			l.t.Errorf("production has %s, and staging %s", promoted.Image, tested.Image)
		}
		l.succeeds("delete namespace store-staging")
		l.succeeds("restart")
		wants(l.t, l.succeeds("up --yes"), "No changes", "the release keeps its copy")
		l.succeeds("delete namespace store")
	})
}

// restoreCluster destroys all hosts, and restores the cluster and its volumes from a backup.
func (l *lifecycle) restoreCluster() {
	saved := l.backUp()
	l.note("# all hosts are destroyed")
	for _, host := range l.Peers {
		must(l.t, l.Cut(host))
	}
	for _, host := range l.Peers {
		must(l.t, errors.Join(host.Wipe(), l.Reconnect(host)))
	}
	for _, claim := range l.ledger.claims {
		l.rewind(claim, saved)
	}
	first := l.Peers[0]
	l.succeeds("backup restore-cluster --this-host --node-name %s %s", first.Name, l.backups())
	must(l.t, first.Boot(l.t.Context()))
	for _, host := range l.Peers {
		if host != first {
			must(l.t, host.Boot(l.t.Context(), first.Address, "--token", strings.TrimSpace(l.succeeds("token create --quiet"))))
		}
		_, err := host.Command(l.t.Context(), "image", "import", tools.image)
		must(l.t, err)
	}
	awaitStatus(l.t, first, "all shards have three voters", settledOn(9, 3))
	l.succeeds("backup restore-volume --all --yes --wait 2m %s", l.backups())
	if l.password != "" {
		wants(l.t, l.succeeds("env list"), "PASSWORD")
	}
}
