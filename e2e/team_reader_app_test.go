package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"
)

// The steps of TestReaderInTheBrowser that change the variables and the data of the project shop.

const shopRelease = "/apis/release.shoal.io/v1/namespaces/shop/releases/shop"

// requestsAreRefused sends, with the tab's session, the requests behind the buttons that a role does not get.
func requestsAreRefused(t *testing.T, page *tab, role string) {
	t.Helper()
	requests := [][3]string{
		{"POST", "/shoal-admin/v1/backups", `{}`},
		{"POST", "/shoal-admin/v1/backups/jobs", `{"action": "restore-volume", "claim": "shop/data", "flags": {"yes": "true"}}`},
	}
	if role == "view" {
		requests = append(requests,
			[3]string{"GET", shopRelease + "?variables=true&value=V"}, [3]string{"POST", shopRelease, `{"variables": {"set": {"V": "3"}}}`})
	}
	for _, request := range requests {
		const send = `fetch(%s, {method: %q, body: %s || undefined,
			headers: {Authorization: "Bearer " + sessionStorage.token, "Content-Type": "application/json"}}).then(r => r.status)`
		if status := page.run(t, fmt.Sprintf(send, quote(request[1]), request[0], quote(request[2]))); status != "403" {
			t.Errorf("the role %s gets status %s for %s", role, status, request)
		}
	}
}

// fill pastes a text into the field whose name starts with name.
func (b *tab) fill(t *testing.T, name, text string) {
	t.Helper()
	b.reach(t, name)
	b.retype(t, b.run(t, "document.activeElement.value"), text)
}

// https://github.com/portainer/portainer/issues/1856 (several lines), 5395 (=) and 12635 ($$)
func variableIsSet(t *testing.T, c *console, p *project) {
	const value = "a=b pa$$word ${HOME} 'quoted'\n<img src=x onerror=alert(1)> \u202e"
	page := c.page
	deploy := func(revision int, want string) {
		t.Helper()
		page.shows(t, "update service web", "environment: changes V", "nothing has changed yet")
		page.pressInDialog(t, "Deploy")
		page.shows(t, "Applied the ", "Deployed")
		page.press(t, "Revisions")
		page.shows(t, fmt.Sprintf("Revision %d: good, current", revision))
		if got := p.shell(t, "web", `printf "[%s]" "$V"`); !strings.Contains(got, "["+want+"]") {
			t.Errorf("the service has V=%q, want %q", got, want)
		}
		page.press(t, "Variables")
	}
	page.open(t, c.origin+"/ui/#/app/shop/shop?tab=variables")
	page.press(t, "Add a variable")
	page.fill(t, "Name", "no name")
	page.fill(t, "New value", "x")
	page.press(t, "Store only")
	page.shows(t, "name of a variable must have only")
	page.fill(t, "Name", "V")
	page.fill(t, "New value", value)
	page.accessible(t, "variable-set")
	page.press(t, "Preview")
	deploy(3, value)

	page.shows(t, "Show value")
	page.lacks(t, "pa$$word")
	page.press(t, "Show value of V")
	page.shows(t, "a=b pa$$word ${HOME} 'quoted'\n<img src=x onerror=alert(1)> \\u202e")
	page.accessible(t, "variables")

	page.press(t, "Change V")
	const blocked = `[...document.querySelectorAll("dialog button")].filter(b => b.disabled || b.ariaDisabled === "true").length === 2`
	page.shows(t, "Use an empty value")
	page.holds(t, blocked)
	page.fill(t, "New value", "first")
	page.press(t, "Store only")
	page.shows(t, "Not deployed")
	page.lacks(t, "pa$$word")
	page.press(t, "Apply 1 change")
	page.shows(t, "nothing has changed yet")
	p.peer(t, 0, "env set V=colleague")
	page.pressInDialog(t, "Deploy")
	page.shows(t, "were changed since the plan", "this is the new plan")
	page.pressInDialog(t, "Cancel")
	page.press(t, "Change V")
	page.fill(t, "New value", "stored\n")
	page.press(t, "Preview")
	deploy(4, "stored")

	page.press(t, "Add a variable")
	page.fill(t, "Name", "V")
	page.fill(t, "New value", "another")
	page.shows(t, "V is stored already")
	page.holds(t, blocked)
	page.pressInDialog(t, "Cancel")
	p.peer(t, 0, "env set V=discarded")
	page.press(t, "Reset V")
	page.confirm(t, "V")
	page.lacks(t, "Not deployed")
	wants(t, p.peer(t, 0, "env list --values"), "stored")

	// A return to the deployed value deploys nothing, but must replace the stored value.
	page.press(t, "Change V")
	page.fill(t, "New value", "mistake")
	page.press(t, "Store only")
	page.shows(t, "Not deployed")
	page.press(t, "Change V")
	page.fill(t, "New value", "stored")
	page.press(t, "Preview")
	page.shows(t, "It is only stored.")
	page.pressInDialog(t, "Deploy")
	page.lacks(t, "Not deployed")

	page.press(t, "Remove V")
	page.confirm(t, "V")
	page.lacks(t, "Show value")
}

// newBackupKey returns the text of a new key file, and its public key.
func newBackupKey(t *testing.T, c *cluster) (secret, public string) {
	file := filepath.Join(t.TempDir(), "backup.key")
	public = regexp.MustCompile(`age1\w+`).FindString(must1(c.Peers[0].Command(t.Context(), "backup", "key", file))(t))
	return read(t, file), public
}

// https://github.com/Dokploy/dokploy/issues/3995: a service that the web UI has stopped must not block the restore.
// https://github.com/infiniflow/ragflow/pull/18433: a restore must remove the files that are newer than the backup.
func volumeIsRestored(t *testing.T, c *console, p *project) {
	page := c.page
	page.open(t, c.origin+"/ui/#/app/shop/shop")
	page.press(t, "Back up now")
	page.shows(t, "peer set backup-to LOCATION")
	page.pressInDialog(t, "Close")

	key, public := newBackupKey(t, c.cluster)
	otherKey, _ := newBackupKey(t, c.cluster)
	place := t.TempDir()
	for _, setting := range [][2]string{{"backup-key", public}, {"backup-schedule", "2d"}, {"backup-to", place}} {
		must1(c.Peers[0].Command(t.Context(), "set", setting[0], setting[1]))(t)
	}
	p.shell(t, "web", "echo saved >/data/note")
	page.press(t, "Back up now")
	page.shows(t, place, "nothing has changed yet", "No backup will be deleted")
	page.accessible(t, "backup")
	page.pressInDialog(t, "Back up")
	page.shows(t, "The backup is complete.", "shop/data: saved")
	page.pressInDialog(t, "Close")
	must1(c.Peers[0].Command(t.Context(), "set", "backup-retention", "1"))(t)
	page.press(t, "Back up now")
	page.shows(t, "The retention will delete", ".backup")
	page.pressInDialog(t, "Cancel")
	p.shell(t, "web", "echo spoiled >/data/note; touch /data/later")

	page.press(t, "Restore data")
	for _, try := range [][2]string{{public, "This is no secret key"}, {otherKey, "encrypted for another key"}, {key, "must be stopped first"}} {
		page.fill(t, "Or paste the secret key", try[0])
		page.press(t, "List backups")
		page.shows(t, try[1])
	}
	page.press(t, "Preview")
	page.shows(t, "uses the volume", "nothing was changed")
	operate := func(button string) {
		t.Helper()
		page.press(t, button)
		page.shows(t, "nothing has changed yet")
		page.pressInDialog(t, strings.Fields(button)[0])
		page.shows(t, "Done.")
		page.pressInDialog(t, "Close")
		page.shows(t, "Restore data")
	}
	operate("Stop web")
	page.press(t, "Preview")
	page.shows(t, "It replaces all data in shop/data.", "is intact", "will be lost")
	page.accessible(t, "restore")
	page.confirm(t, "data")
	page.shows(t, "The volume is restored.")
	operate("Start web")
	page.keys(t, kb.Escape)
	if got := p.shell(t, "web", "ls /data; cat /data/note"); strings.TrimSpace(got) != "note\nsaved" {
		t.Errorf("the restored volume has:\n%s", got)
	}
	keyIsNotStored(t, c, regexp.MustCompile(`AGE-SECRET-KEY-1\w+`).FindString(key))
}

// keyIsNotStored searches the browser's storage, and the lab's logs and datastore.
func keyIsNotStored(t *testing.T, c *console, key string) {
	if strings.Contains(c.page.run(t, "JSON.stringify([sessionStorage, localStorage, location.href])"), key) {
		t.Error("the browser has stored the key")
	}
	wants(t, read(t, filepath.Join(c.Peers[0].Dir, "audit.log")), `"requestURI":"/shoal-admin/v1/backups/jobs"`)
	must(t, filepath.WalkDir(c.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil //nolint:nilerr // the peer removes files meanwhile
		}
		if info, err := entry.Info(); err == nil && info.Size() > 128<<20 { // a binary
			return nil
		}
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(key)) {
			t.Errorf("%s has the key", path)
		}
		return nil
	}))
}

func deletedClaimIsNamed(t *testing.T, c *console) {
	c.page.open(t, c.origin+"/ui/#/of/shop/PersistentVolumeClaim/data")
	c.page.press(t, "Delete…")
	c.page.shows(t, "This data is kept for 24h", "which uses it")
	c.page.lacks(t, "will be lost")
	c.page.confirm(t, "data")
	c.page.holds(t, `!document.querySelector("dialog")`)
	c.page.open(t, c.origin+"/ui/#/app/shop/shop")
	c.page.press(t, "Restart web")
	c.page.shows(t, "PersistentVolumeClaim shop/data", "the claim was deleted", "Type web to confirm")
	c.page.accessible(t, "restart-loses")
	c.page.pressInDialog(t, "Cancel")
}

func createIsWholeOrSaysSo(t *testing.T, c *console) {
	const manifest = `apiVersion: v1
kind: Namespace
metadata: {name: half}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: notes, namespace: half}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: half}
spec: {ports: [{port: 99999}]}
---
apiVersion: v1
kind: Pod
metadata: {name: job, namespace: half}
spec: {serviceAccountName: missing, containers: [{name: main, image: none}]}
`
	c.page.open(t, c.origin+"/ui/#/new")
	c.page.reachEditor(t)
	c.page.retype(t, "", manifest)
	c.page.press(t, "Preview changes")
	c.page.shows(t, "spec.ports[0].port: Invalid value: 99999")
	c.page.lacks(t, "will be created")
	c.page.pressInDialog(t, "Close")
	c.gone(t, "namespace/half")

	// Only the new namespace can tell that it has no such account.
	c.page.reachEditor(t)
	c.page.retype(t, "99999", "80")
	c.page.press(t, "Preview changes")
	c.page.shows(t, "namespaces/half: will be created")
	c.page.pressInDialog(t, "Apply")
	c.page.shows(t, "Only a part was applied, and it stays: namespaces/half, configmaps/notes, services/web", "pods/job: will be created")
	c.page.lacks(t, "namespaces/half: will be created")
}
