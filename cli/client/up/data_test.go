package up

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/localvolume"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/releaseapi"
)

// responding is the namespace shop of a cluster that gives one response to every request. nil is a refusal.
func responding(t *testing.T, response any) *target {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if response == nil {
			w.WriteHeader(http.StatusForbidden)
		}
		_ = json.NewEncoder(w).Encode(response) // the client notices
	}))
	t.Cleanup(server.Close)
	cluster := &connect.Cluster{HTTP: server.Client()}
	cluster.Host = server.URL
	return &target{namespace: "shop", cluster: cluster, api: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})}
}

func TestUpFailsForLostData(t *testing.T) {
	claims := corev1.PersistentVolumeClaimList{Items: make([]corev1.PersistentVolumeClaim, 2)}
	claims.Items[0].Name = "whole"
	claims.Items[1].Name = "data-db-0"
	claims.Items[1].Status.Conditions = []corev1.PersistentVolumeClaimCondition{
		{Type: localvolume.DataLost, Status: corev1.ConditionTrue, Message: "its data is lost"},
	}
	const volumes = "{volumes: [{persistentVolumeClaim: {claimName: data-db-0}}]}"
	const stamped = "spec: {volumeClaimTemplates: [{metadata: {name: data}}]}"
	d := &deployment{target: responding(t, claims)}
	for manifest, fails := range map[string]bool{
		"{kind: PersistentVolumeClaim, metadata: {name: data-db-0}}":       true,
		"{kind: Deployment, spec: {template: {spec: " + volumes + "}}}":    true,
		"{kind: Pod, spec: " + volumes + "}":                               true,
		"{kind: StatefulSet, metadata: {name: db}, " + stamped + "}":       true,
		"{kind: StatefulSet, metadata: {name: d}, " + stamped + "}":        false,
		"{kind: PersistentVolumeClaim, metadata: {name: whole}}":           false,
		"{kind: Widget, metadata: {name: data-db-0}, spec: {template: a}}": false,
	} {
		object, err := yaml.YAMLToJSON([]byte(manifest))
		if err != nil {
			t.Fatal(err)
		}
		d.manifests = []releaseapi.Manifest{{Object: object}}
		var out bytes.Buffer
		err = d.checkData(t.Context(), &out, 3)
		explains := strings.Contains(fmt.Sprint(err), "its data is lost") &&
			strings.Contains(err.Error(), "peer backup restore-volume shop/data-db-0")
		if (err != nil) != fails || explains != fails || out.Len() > 0 {
			t.Errorf("%s: %v %s", manifest, err, &out)
		}
	}
}

func TestPlansPointToBackups(t *testing.T) {
	status := adminapi.Status{Backups: &adminapi.BackupStatus{Runs: &backupplan.Runs{}}}
	status.Backups.To = "s3://b?endpoint=e&region=r"
	status.Backups.Runs.Last.Items = []backupplan.Item{
		{Name: "shop/db", Outcome: backupplan.Saved, Time: time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)},
		{Name: "shop/cache", Outcome: backupplan.LeftOut},
	}
	printed := func(response any, action releaseapi.Action) string {
		plan := &releaseapi.Result{}
		for _, name := range []string{"db", "cache"} {
			plan.Changes = append(plan.Changes, releaseapi.Change{Ref: releaseapi.Ref{Kind: "PersistentVolumeClaim", Name: name}, Action: action})
		}
		var out bytes.Buffer
		cluster := responding(t, response)
		d := &deployment{target: cluster, storage: &releaseapi.Storage{}}
		cluster.printBackupsOfDeleted(t.Context(), &out, plan)
		if err := new(Command).consentToEmptyClaims(t.Context(), stdio.Streams{Out: &out}, d, plan); err != nil {
			fmt.Fprintln(&out, "refused:", err)
		}
		return out.String()
	}
	const restore = "peer backup restore-volume shop/db 's3://b?endpoint=e&region=r' --key-file KEY"
	for _, test := range []struct {
		response any
		action   releaseapi.Action
		lines    int
		want     []string
	}{
		{status, releaseapi.Delete, 2, []string{"shop/db from 2026-03-01T03:00:00Z", restore, "does not have shop/cache"}},
		{status, releaseapi.Create, 1, []string{"refused: claim shop/db would be created without", restore, "--allow empty-volume"}},
		{status, releaseapi.Keep, 0, nil},
		{nil, releaseapi.Delete, 1, []string{"peer backup list-volumes LOCATION"}},
		{nil, releaseapi.Create, 0, nil},
	} {
		got := printed(test.response, test.action)
		if strings.Count(got, "\n") != test.lines {
			t.Errorf("%s: want %d lines:\n%s", test.action, test.lines, got)
		}
		for _, want := range test.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: no %q in:\n%s", test.action, want, got)
			}
		}
	}
}

// The role edit may not read the state of the backups.
func TestEmptyClaimWithABackupNeedsConsentOfAnyRole(t *testing.T) {
	storage := &releaseapi.Storage{BackedUp: map[string]time.Time{"db": time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)}}
	d := &deployment{target: responding(t, nil), storage: storage}
	plan := &releaseapi.Result{Changes: []releaseapi.Change{{Ref: releaseapi.Ref{Kind: claimKind, Name: "db"}, Action: releaseapi.Create}}}
	c, std := &Command{Project: Project{Consent: stdio.Consent{Yes: true}}}, stdio.Streams{Out: &bytes.Buffer{}}
	if err := c.consentToEmptyClaims(t.Context(), std, d, plan); !strings.Contains(fmt.Sprint(err), "its backup from 2026-03-01T03:00:00Z") {
		t.Errorf("with --yes, the result is %v", err)
	}
	c.Allow = []string{riskEmptyVolume}
	if err := c.consentToEmptyClaims(t.Context(), std, d, plan); err != nil {
		t.Errorf("with --allow, the result is %v", err)
	}
}
