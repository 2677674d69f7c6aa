package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestReaderInTheBrowser opens the same views as a reader and as a developer. The developer's buttons show that the reader's are hidden, and
// not just late. Then an administrator sets a variable, backs up and restores.
// https://github.com/rancher/rancher/issues/10737
func TestReaderInTheBrowser(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 1)
	p := newProject(t, c, "shop", map[string]string{"compose.yaml": `
services:
  web:
    image: ` + testImage + `
    pull_policy: never
    command: serve 8080
    environment: {V: "${V}"}
    volumes: ["data:/data"]
    stop_grace_period: 1s
    deploy: {update_config: {monitor: 1s}}
volumes: {data: }`})
	p.peer(t, 0, "up --yes", "V=1")
	p.peer(t, 0, "up --yes", "V=2")
	c.kubectl(t, "-n", "shop", "create", "configmap", "notes")
	browser := openBrowser(t)
	controls := regexp.MustCompile(`Undo|Revert|Scale|Delete|Shell|Restart…|Stop|Preview changes|Create\b|Secret\b|Cluster\b|Cordon|forbidden|` +
		`Variables|Back up|Restore`)
	for _, role := range []string{"edit", "view"} {
		kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
		c.peer(t, "access", "add", role+"-user", "-n", "shop", "--role", role, "-o", kubeconfig)
		ui := &console{cluster: c}
		ui.serveUI(t, "--kubeconfig", kubeconfig)
		page := browser.another(t)
		page.open(t, ui.link())
		page.shows(t, role+"-user via")
		for _, view := range []struct{ path, shown, offered string }{
			{"app/shop/shop", "Revision 2", "Undo…|Restart…|Shell|Variables"},
			{"of/shop/Deployment/web", "Running", "Scale…|Delete…|Shell: web"},
			{"of/shop/ConfigMap/notes?tab=edit", "Manifest", "Preview changes|Delete…"},
			{"changes", "notes", "Revert…|Delete…"},
			{"resources", "Deployment: 1 object in shop", "Secret"},
			{"events", "in namespace shop", "Create"},
			{"hosts", "You may not list nodes", "Kubernetes"},
		} {
			page.open(t, ui.origin+"/ui/#/"+view.path)
			page.shows(t, view.shown)
			if role == "edit" {
				page.shows(t, strings.Split(view.offered, "|")...)
				page.lacks(t, "forbidden", "Cordon", "Back up", "Restore", "Add a node")
				continue
			}
			if strings.HasSuffix(view.path, "tab=edit") {
				page.holds(t, `Boolean(document.querySelector("textarea[readonly]")?.value.includes("name: notes"))`)
				page.accessible(t, "manifest-read-only")
			}
			if view.path == "resources" {
				page.holds(t, `!document.querySelector("nav.tabs").innerText.includes("Secret")`)
			}
			text := page.run(t, `[...document.querySelectorAll("button, a.button, a.shell, nav a, p.soft")].map(e => e.innerText).join("\n")`)
			if found := controls.FindString(text); found != "" {
				t.Errorf("%s offers a reader %q:\n%s", view.path, found, text)
			}
		}
		requestsAreRefused(t, page, role)
		page.press(t, "Log out")
		page.shows(t, "Log in")
		page.lacks(t, "has expired")
		page.close()
	}
	admin := &console{cluster: c, page: browser.another(t)}
	admin.serveUI(t)
	admin.page.open(t, admin.link())
	admin.page.shows(t, "kubernetes-admin via")
	variableIsSet(t, admin, p)
	volumeIsRestored(t, admin, p)
	deletedClaimIsNamed(t, admin)
	createIsWholeOrSaysSo(t, admin)
}
