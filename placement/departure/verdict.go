package departure

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"shoal/internal/warning"
)

// Reason is what a finding is about.
type Reason string

// The reasons.
const (
	Quorum            Reason = "Quorum"            // a shard has no quorum, or would lose it
	ControlPlanePause Reason = "ControlPlanePause" // the host has a shard's only vote, or is the only relay between its voters
	FaultTolerance    Reason = "FaultTolerance"    // the cluster will tolerate fewer failures
	Maintenance       Reason = "Maintenance"       // another departure is in progress
	LastReplica       Reason = "LastReplica"       // the host has the last in-sync replica of a replicated volume
	LocalClaim        Reason = "LocalClaim"        // a claim's data is only on the host
	KeptVolume        Reason = "KeptVolume"        // the data of a deleted claim is only on the host
	ImageBlobs        Reason = "ImageBlobs"        // blobs of the registry are only on the host
	Budget            Reason = "Budget"            // a PodDisruptionBudget allows no disruption
	DNSRecord         Reason = "DNSRecord"         // a DNS record will keep pointing at the host
	Visitors          Reason = "Visitors"          // the node is withdrawn first
)

// Severity is what a command does about a finding.
type Severity string

// The severities.
const (
	Refuse Severity = "Refuse" // an operator must act first
	Wait   Severity = "Wait"   // the obstacle is usually temporary
	Warn   Severity = "Warn"   // the host may go, and the operator should know the consequence
)

// Finding is one obstacle or consequence of a departure.
type Finding struct {
	Reason   Reason   `json:"reason"`
	Severity Severity `json:"severity"`
	// Subject is NAMESPACE/NAME of a claim or a budget.
	Subject string `json:"subject,omitempty"`
	Message string `json:"message"`
}

// Verdict is the result of Check. Without findings the host may go.
type Verdict struct {
	Findings []Finding `json:"findings,omitempty"`
}

// With returns the findings of one severity.
func (v Verdict) With(severity Severity) []Finding {
	return slices.DeleteFunc(slices.Clone(v.Findings), func(f Finding) bool { return f.Severity != severity })
}

// About returns the verdict without the findings of other reasons.
func (v Verdict) About(reasons ...Reason) Verdict {
	return Verdict{Findings: slices.DeleteFunc(slices.Clone(v.Findings), func(f Finding) bool { return !slices.Contains(reasons, f.Reason) })}
}

// Accept turns the findings of some reasons into warnings.
func (v Verdict) Accept(allowed ...Reason) Verdict {
	findings := slices.Clone(v.Findings)
	for i := range findings {
		if slices.Contains(allowed, findings[i].Reason) {
			findings[i].Severity, findings[i].Message = Warn, warning.Accepted.Textf("%s", findings[i].Message)
		}
	}
	return Verdict{Findings: findings}
}

// Err is nil if the host may go now. Otherwise it lists the obstacles.
func (v Verdict) Err() error {
	var obstacles []string
	for _, f := range v.Findings {
		if f.Severity != Warn {
			obstacles = append(obstacles, f.Message)
		}
	}
	if len(obstacles) == 0 {
		return nil
	}
	return errors.New(strings.Join(obstacles, "; "))
}

func (d *check) add(reason Reason, severity Severity, subject, format string, args ...any) {
	d.verdict.Findings = append(d.verdict.Findings, Finding{reason, severity, subject, fmt.Sprintf(format, args...)})
}

func (d *check) warn(class warning.Class, reason Reason, subject, format string, args ...any) {
	d.add(reason, Warn, subject, "%s", class.Textf(format, args...))
}
