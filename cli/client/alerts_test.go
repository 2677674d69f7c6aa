package client

import (
	"strings"
	"testing"

	"shoal/peer/health/alerts"
)

func TestProblemsDoNotReferToTheRunningCommand(t *testing.T) {
	conditions := []alerts.Condition{{Alert: alerts.PeerProblem, Summary: "a problem", Step: "peer status shows the details."}}
	for command, want := range map[string]bool{"peer status": false, "peer alerts": true} {
		var out strings.Builder
		if printProblems(&out, conditions, command); strings.Contains(out.String(), "peer status") != want {
			t.Errorf("%s prints:\n%s", command, &out)
		}
	}
}
