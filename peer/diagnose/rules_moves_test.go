package diagnose

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
)

func TestUnfinishedMovesAreProblems(t *testing.T) {
	for journal, want := range map[string]string{
		`"phase":"Switching"`:                                  "roll back with `peer volume migrate shop/users --abort`",
		`"phase":"Switching","set":"s"`:                        "Both volumes are kept",
		`"phase":"Switched","set":"s","target":{"node":"b"}`:   "old is kept until the pods are ready",
		`"phase":"Switched","set":"s","target":{"node":"off"}`: "A pod may have written on off",
		`"phase":"Copying","set":"s"`:                          "",
	} {
		c := cluster{}
		_, claim := localDatabase(c)
		c.host("b", corev1.ConditionTrue)
		c.host("off", corev1.ConditionUnknown)
		claim.DeletionTimestamp = &claim.CreationTimestamp
		claim.Finalizers = []string{localvolume.MigrationLabel}
		target := add(c, "PersistentVolume", "", "new", &corev1.PersistentVolume{})
		target.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: "users"}
		target.Annotations = map[string]string{localvolume.MigrationLabel: `{"source":{"node":"a","volume":"old"},` + journal + "}"}
		got := fmt.Sprintf("%+v", c.snapshot().Problems())
		if !strings.Contains(got, want) || strings.Contains(got, "unfinished migration") != (want != "") || strings.Contains(got, "Finalizers") {
			t.Errorf("%s: want %q in %s", journal, want, got)
		}
	}
}

func TestMaintenanceIsBlamedOnlyForWhatIsStillDown(t *testing.T) {
	for _, cordoned := range []bool{false, true} {
		c := cluster{}
		localDatabase(c)
		c.site("shop", "web", "a")
		node := c.host("b", corev1.ConditionTrue)
		node.Spec.Unschedulable = cordoned
		node.Annotations = map[string]string{moves.Disrupted: `[{"namespace":"shop","workload":"deployment shop/db","ready":1},
			{"namespace":"shop","workload":"deployment shop/web","ready":1}]`}
		if got := fmt.Sprintf("%+v", c.snapshot().Problems()); strings.Contains(got, "Node b has left Deployment shop/db short of pods") == cordoned {
			t.Errorf("cordoned %t: %s", cordoned, got)
		}
	}
}
