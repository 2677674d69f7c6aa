// Package diagnose explains the state of a cluster: which problems it has, why an object does not work, what changed, who can reach a pod.
//
// Every answer is a pure function of a [Snapshot]: the cluster's objects at one point in time, plus what the answering peer has [Observed].
// A snapshot can be reduced to what a user may list, so that no answer reveals more than kubectl would. Package console serves the answers
// as API resources.
//
// The rules (rules_*.go) each judge one object and return a finding, which may point to its cause: an Ingress to a Service, the Service to a
// Deployment, the Deployment to a claim or a node. [Snapshot.Problems] lists all findings, and [Snapshot.Explain] follows one chain. Rules
// check the current state. Events outlive the state that they report, so they only add detail, unless no rule covers them.
package diagnose

// The resources that are read, and those that are posted.
var (
	Read = []string{
		"overview", "rows", "explanations", "curves", "reach", "ways", "changes", "differences", "conditions", "state", "forecasts", "examples",
	}
	Posted = []string{"links", "manifests"}
)
