package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
)

const recordedObjects = `
{apiVersion: v1, kind: Secret, metadata: {name: hidden}, stringData: {password: swordfish}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: plain, labels: {a: b}}, data: {key: value}, binaryData: {bytes: AP8Q}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: reader}, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: notes.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {kind: Note, plural: notes}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
---
`

// recordedCompose has a named and an anonymous volume, nested bind mounts, delivered files, a secret value and a Job.
const recordedCompose = `
x-app: &app {image: "` + testImage + `", pull_policy: never, stop_grace_period: 1s}
services:
  migrate: {<<: *app, entrypoint: [sh, -c, "echo run >>/rows/migrations"], volumes: ["rows:/rows"]}
  db:
    <<: *app
    environment: {PASSWORD: secret}
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: ["rows:/data/rows", /data/anonymous, "./photos:/data/photos", "./photos/small:/data/small", "./site:/data/site"]
volumes: {rows: {}}
`

// fillVolume writes a file of several extents, a sparse one, and one of another user.
const fillVolume = `cd /data; mkdir -p sub/dir; yes "$(hostname)" | head -c 5000000 >large; seq 3000 >sub/dir/numbers; ln -s large link
	echo end | dd of=sparse bs=1k seek=3000 2>/dev/null; echo mine >private; chown 1000:1001 private; chmod 600 private`

// recordDataDir runs a release, and writes its recording. It uses the names of commands, keys and settings that the release's manual teaches.
func recordDataDir(t *testing.T, commit string) {
	h := newRecordedHost(t, commit, peerOf(t, commit))
	h.writeConfig(t)
	h.boot(t)
	must(t, importTestImage(t.Context(), h.Peers[0]))
	expected := expectation{Objects: map[string][]map[string]any{}, Files: map[string]string{}, Token: h.lastingToken(t)}

	h.kubectl(t, "create", "namespace", "old")
	h.apply(t, "old", recordedObjects+web("web", 1, "steady"))
	h.kubectl(t, "wait", "--for=condition=Established", "crd/notes.example.test")
	h.apply(t, "old", "{apiVersion: example.test/v1, kind: Note, metadata: {name: first}, spec: {text: remember}}")
	h.readyPods(t, 2*soon, "old", "app=web", 1)
	h.forceSnapshot(t)
	h.fillVolumes(t, expected.Files)
	collections := []string{"/api/v1/persistentvolumes", "/apis/example.test/v1/notes", "/apis/rbac.authorization.k8s.io/v1/namespaces/old/roles"}
	namespaces := []string{"old"}
	if isSince(commit, release03) {
		expected.Files["shop/db"] = h.deployProject(t)
		namespaces = append(namespaces, "shop")
		collections = append(collections, "/apis/batch/v1/namespaces/shop/jobs")
	}
	expected.Settings = h.storeSettings(t)
	if isSince(commit, interimRelease) {
		h.backUpOnce(t)
	}
	expected.Reserve = h.memoryReserve(t)

	for _, namespace := range namespaces {
		collections = append(collections, "/apis/apps/v1/namespaces/"+namespace+"/deployments")
		for _, resource := range []string{"configmaps", "secrets", "services", "persistentvolumeclaims"} {
			collections = append(collections, "/api/v1/namespaces/"+namespace+"/"+resource)
		}
	}
	for _, path := range collections {
		for _, object := range h.list(t, path) {
			expected.Objects[path] = append(expected.Objects[path], lastingFields(object))
		}
	}
	must(t, os.WriteFile(h.path("expected.json"), must1(json.MarshalIndent(expected, "", " "))(t), 0o600))
	h.pack(t)
}

// lastingFields removes what a restart or another version may change in an object.
func lastingFields(object map[string]any) map[string]any {
	metadata, _ := object["metadata"].(map[string]any)
	maps.DeleteFunc(metadata, func(field string, _ any) bool { return field != "name" && field != "uid" && field != "labels" })
	delete(object, "status")
	return object
}

func (h *recordedHost) writeConfig(t *testing.T) {
	config := "zone: recorded\nlabel: {example.test/disk: fast}\nread-leases: false\n"
	switch {
	case isSince(h.commit, release03):
		config += "watch-history-age: 20m\nwatch-history-bytes: 16MiB\nauto-deploy-dir: " + h.path("deploy") + "\n"
	case isSince(h.commit, interimRelease):
		config += "history-age: 20m\nhistory-bytes: 16MiB\nfolder: " + h.path("deploy") + "\n"
	default:
		config += "history-age: 20m\nhistory-bytes: 16MiB\n"
	}
	files := &project{dir: h.root}
	files.write(t, "peer.yaml", config)
	if isSince(h.commit, interimRelease) {
		files.write(t, "deploy/manifests/deployed.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: deployed, namespace: default}}")
	}
}

// lastingToken returns a join token that never expires. No command creates such a token.
func (h *recordedHost) lastingToken(t *testing.T) string {
	token := must1(h.Token(t.Context(), false))(t)
	id, _, _ := strings.Cut(token, ".")
	h.kubectl(t, "patch", "secret", "-n", "kube-system", "bootstrap-token-"+id, "-p", `{"data":{"expiration":null}}`)
	return token
}

// forceSnapshot writes to the shard of the namespace old until it takes a snapshot. The objects so far then come from that snapshot, and the
// later ones from the log.
func (h *recordedHost) forceSnapshot(t *testing.T) {
	configMaps := h.client.CoreV1().ConfigMaps("old")
	filler := must1(configMaps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "filler"}}, metav1.CreateOptions{}))(t)
	for n := range 20 { // a shard takes a snapshot after 16 MiB of log
		filler.Data = map[string]string{"round": strconv.Itoa(n), "text": strings.Repeat("x", 1_000_000)}
		filler = must1(configMaps.Update(t.Context(), filler, metav1.UpdateOptions{}))(t)
	}
	must(t, configMaps.Delete(t.Context(), filler.Name, metav1.DeleteOptions{}))
	polling.Until(t, often, soon, "the shard has a snapshot", func(context.Context) error {
		found, err := filepath.Glob(h.path("data/consensus/raft/*/*/snapshot-part-*/*/snapshot-????????????????/*.gbsnap"))
		if len(found) == 0 {
			return errors.Join(errNotYet, err)
		}
		return nil
	})
}

// fillVolumes creates a local, a replicated and an encrypted volume, each with a pod, and adds their files to the map.
func (h *recordedHost) fillVolumes(t *testing.T, files map[string]string) {
	fill := func(claim, manifests, script string) {
		h.apply(t, "old", manifests)
		files["old/"+claim] = h.inWorkload(t, "old/"+claim, script+"; sync\n"+listFiles)
	}
	fill("own", localClaim("own", h.Peers[0].Name, ""), fillVolume)
	if !isSince(h.commit, release02) {
		return
	}
	const oneReplica = `parameters: {copies: "1",`
	fill("plain", replicatedClass("single", oneReplica+"}")+replicatedClaim("plain", "single", "16Mi", "")+holder("plain", ""), fillVolume)
	h.kubectl(t, "-n", "old", "create", "secret", "generic", "key", "--from-literal=passphrase=first")
	vault := strings.Replace(encryptedClass, "parameters: {", oneReplica, 1) + replicatedClaim("vault", "encrypted", "16Mi", "")
	fill("vault", vault+holder("vault", ""), "seq 3000 >/data/numbers") // little, because it does not compress
}

// deployProject returns the files of the project's database.
func (h *recordedHost) deployProject(t *testing.T) string {
	p := &project{dir: h.path("shop")}
	p.write(t, "compose.yaml", recordedCompose)
	p.write(t, "site/index.html", "one")
	h.says(t, "up", "--yes", "-f", p.dir)
	return h.inWorkload(t, "shop/db", "for d in rows anonymous photos small; do echo $d >/data/$d/file; done; sync\n"+listFiles)
}

// storeSettings changes some settings, and returns their values as the release prints them.
func (h *recordedHost) storeSettings(t *testing.T) map[string]string {
	var changed []string
	set := func(name, value string) {
		h.says(t, "set", name, value)
		changed = append(changed, name)
	}
	set("voters", "5")
	set("replace-after", "7m")
	switch {
	case isSince(h.commit, release03):
		set("restart-grace-period", "3m")
		set("history-retention", "3d")
		set("history-max-size", "100Mi")
		set("backup-retention", "5")
		set("keep-deleted", "36h")
	case isSince(h.commit, release02):
		set("away-limit", "3m")
		set("past-age", "3d")
		set("past-size", "100Mi")
		fallthrough
	case isSince(h.commit, interimRelease):
		set("backup-keep", "5")
	}
	if isSince(h.commit, interimRelease) {
		set("backup-key", strings.TrimSpace(h.says(t, h.backupCommand(), "key", h.path("key"))))
		set("backup-schedule", "720h")
	}
	printed, values := settingValues(h.says(t, "set")), map[string]string{}
	for _, name := range changed {
		values[name] = printed[name]
		if values[name] == "" {
			t.Fatalf("%s is not among %v", name, printed)
		}
	}
	return values
}

func (h *recordedHost) backupCommand() string {
	if isSince(h.commit, release03) {
		return "backup"
	}
	return "backups"
}

// backUpOnce leaves the records of a backup in the datastore. The backup itself is not recorded, because it does not compress.
func (h *recordedHost) backUpOnce(t *testing.T) {
	location := h.path("first-backups")
	must(t, os.Mkdir(location, 0o700))
	h.says(t, "set", "backup-to", location)
	switch {
	case isSince(h.commit, release04):
		h.says(t, "backup", "create", "--wait")
	case isSince(h.commit, release03):
		h.says(t, "backup", "create")
	default:
		h.says(t, "backups", "make")
	}
	h.says(t, "set", "backup-to", "off")
}
