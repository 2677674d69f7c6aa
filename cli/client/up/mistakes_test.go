package up

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/peer/wire/releaseapi"
)

// listing is the namespace shop of a cluster that has the items of some resources, in YAML, and forbids the others.
func listing(t *testing.T, items map[string]string) *target {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		list, allowed := items[path.Base(r.URL.Path)]
		w.Header().Set("Content-Type", "application/json")
		if !allowed {
			w.WriteHeader(http.StatusForbidden)
		}
		_, _ = w.Write(must(yaml.YAMLToJSON([]byte("{items: [" + list + "]}")))) // the client notices
	}))
	t.Cleanup(server.Close)
	return &target{namespace: "shop", api: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})}
}

func TestPlanNamesMissingClasses(t *testing.T) {
	const (
		claim   = "{kind: PersistentVolumeClaim, metadata: {name: rows}, spec: {storageClassName: replicted}}"
		pods    = "template: {spec: {volumes: [{persistentVolumeClaim: {claimName: rows}}]}}"
		db      = "{kind: Deployment, spec: {" + pods + "}}"
		classes = "{metadata: {name: local}}, {metadata: {name: replicated}}"
		message = "file: the StorageClass replicted of the new claim rows does not exist; available: local, replicated"
		refused = "error: " + message
		warned  = "warning: " + message
	)
	admin := map[string]string{"storageclasses": classes, "persistentvolumes": ""}
	for name, c := range map[string]struct {
		manifests      []string
		cluster        map[string]string
		exists, noWait bool
		want           string
	}{
		"a typo":            {manifests: []string{claim, db}, cluster: admin, want: refused},
		"a known class":     {manifests: []string{strings.Replace(claim, "replicted", "local", 1), db}, cluster: admin},
		"an existing claim": {manifests: []string{claim, db}, cluster: admin, exists: true},
		"its own class":     {manifests: []string{claim, db, "{kind: StorageClass, metadata: {name: replicted}}"}, cluster: admin},
		"its own volume":    {manifests: []string{claim, db, "{kind: PersistentVolume, spec: {storageClassName: replicted}}"}, cluster: admin},
		"an operator":       {manifests: []string{claim, db, "{kind: ClusterRoleBinding}"}, cluster: admin, want: warned},
		"no pods":           {manifests: []string{claim, "{kind: Deployment, spec: {replicas: 0, " + pods + "}}"}, cluster: admin, want: warned},
		"no waiting":        {manifests: []string{claim, db}, cluster: admin, noWait: true, want: warned},
		"hidden classes":    {manifests: []string{claim, db}},
		"hidden volumes":    {manifests: []string{claim, db}, cluster: map[string]string{"storageclasses": classes}, want: warned},
		"a static volume": {
			manifests: []string{claim, db},
			cluster:   map[string]string{"storageclasses": classes, "persistentvolumes": "{spec: {storageClassName: replicted}}"},
		},
		"a template": {manifests: []string{"{kind: StatefulSet, spec: {volumeClaimTemplates: [" + claim + "]}}"}, cluster: admin, want: warned},
	} {
		d := &deployment{target: listing(t, c.cluster), plan: &releaseapi.Result{}}
		for _, manifest := range c.manifests {
			object := must(yaml.YAMLToJSON([]byte(manifest)))
			d.manifests = append(d.manifests, releaseapi.Manifest{Source: "file", Object: object})
			var o storageObject
			must(0, json.Unmarshal(object, &o))
			if !c.exists {
				ref := releaseapi.Ref{Kind: o.Kind, Name: o.Metadata.Name}
				d.plan.Changes = append(d.plan.Changes, releaseapi.Change{Ref: ref, Action: releaseapi.Create})
			}
		}
		var out bytes.Buffer
		if err := d.checkClasses(t.Context(), &out, !c.noWait); err != nil {
			fmt.Fprint(&out, "error: ", err)
		}
		if got, _, _ := strings.Cut(out.String(), "\n"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestUpNamesTheVolumesThatItDoesNotCopy(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	l := &laptop{dir: dir}
	l.write("docker", "#!/bin/sh\ncase $1 in volume) echo shop_rows;; info) echo {};; esac\n")
	l.write("compose.yaml", "services: {db: {image: a, volumes: ['rows:/a']}}\nvolumes: {rows: {}}")
	offer := func(name string, c Command, claims ...corev1.PersistentVolumeClaim) (string, *compose.Result) {
		project, _, err := load.Project(t.Context(), load.Options{Dir: dir, Name: name})
		result := compose.Convert(compose.Input{Project: must(project, err), Cluster: compose.Cluster{Claims: claims}})
		d := &deployment{target: &target{namespace: "shop"}, images: &imageSet{project: project}}
		must(0, d.adopt(result))
		var out bytes.Buffer
		if err := c.offerMoves(t.Context(), stdio.Streams{Out: &out}, d); err != nil {
			return "refused: " + err.Error(), result
		}
		return out.String(), result
	}
	wants := func(got string, texts ...string) {
		t.Helper()
		for _, text := range texts {
			if !strings.Contains(got, text) {
				t.Errorf("no %q in %q", text, got)
			}
		}
	}
	const steps = "peer down -n shop &&\n    peer volume export shop/rows rows.tar.gz &&\n" +
		"    peer delete pvc rows -n shop &&\n    peer up -n shop --copy-data=all"
	yes, all := Command{Project: Project{Consent: stdio.Consent{Yes: true}}}, Command{Project: Project{Consent: stdio.Consent{Yes: true}}, CopyData: copyAllData}
	out, _ := offer("shop", Command{Project: Project{Consent: stdio.Consent{DryRun: true}}})
	wants(out, "although this machine has volume shop_rows in docker; with --yes, that needs --copy-data=all")
	out, _ = offer("renamed", all)
	wants(out, "the claim rows starts empty, because volume renamed_rows was not found")
	out, first := offer("shop", yes)
	wants(out, "refused: the claim rows would start empty", "--copy-data=all", "--copy-data=none")
	none := yes
	none.CopyData = copyNoData
	if out, _ = offer("shop", none); out != "" {
		t.Errorf("--copy-data=none prints %q", out)
	}
	var claim corev1.PersistentVolumeClaim
	for _, object := range first.Objects {
		if found, is := object.Object.(*corev1.PersistentVolumeClaim); is {
			claim = *found
		}
	}
	claim.Annotations[compose.CopyAnnotation] = `{"source": "another machine"}`
	out, _ = offer("shop", all, claim)
	wants(out, "warning: volume shop_rows in docker is not copied, because the claim rows has a copy from another place", steps)
	if out, _ = offer("shop", yes, claim); out != "" {
		t.Errorf("a later release prints %q", out)
	}
	claim.Annotations[compose.MovedAnnotation] = "true"
	out, _ = offer("shop", all, claim) // version 0.5 has not recorded what it copied
	wants(out, "is not copied", steps)
}

func TestUpReportsTheConflictsOfItsIngresses(t *testing.T) {
	event := func(ingress, message, at string) string {
		reason := cmp.Or(map[string]string{"closed": "PortUnavailable", "ordered": "CertificateOrdered"}[message], "Conflict")
		return fmt.Sprintf("{involvedObject: {name: %s}, reason: %s, message: %s, lastTimestamp: '2026-01-01T%s:00Z'},", ingress, reason, message, at)
	}
	events := event("web", "taken", "12:00") + event("web", "taken", "12:01") + event("web", "resolved", "11:59") + event("other", "foreign", "12:01")
	events += event("web", "closed", "12:01") + event("web", "ordered", "12:01")
	d := &deployment{target: listing(t, map[string]string{"events": events}), plan: &releaseapi.Result{}}
	var out bytes.Buffer
	d.reportConflicts(t.Context(), &out, &releaseapi.Release{
		Committed: time.Date(2026, 1, 1, 12, 0, 0, 5e8, time.UTC),
		Objects:   []releaseapi.Ref{{APIVersion: "networking.k8s.io/v1", Kind: "Ingress", Name: "web"}},
	})
	const why = "; see `peer why -n shop ingress/web`\n"
	if want := "warning: ingress/web: closed" + why + "warning: ingress/web: taken" + why; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}

func TestUpSaysHowToUploadALocalImage(t *testing.T) {
	l := newLaptop(t)
	l.target.missing = true
	image := otherRegistry(t, "") + "/team/shop-web:1"
	l.write("compose.yaml", "services: {web: {image: '"+image+"'}}")
	l.wantRefusal(Command{}, "`peer create namespace shop` and `peer image push -n shop "+image+"`", "`image: shoal.internal/shop/shop-web:1`")
	l.write("compose.yaml", "services: {web: {image: shoal.internal/shop/web}}")
	l.wantRefusal(Command{}, "`peer image push IMAGE shoal.internal/shop/web`")
}
