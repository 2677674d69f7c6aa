package e2e

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal/internal/testkit/safety"
)

// differenceRisk is the worst that a row of "Differences from Docker" does to a project that relies on Docker's behavior.
type differenceRisk string

const (
	// risksLostData is for a file of a mount that Docker would still have, and risksRepeatedWork for a finished service that runs again
	// without a command. No row may have either.
	risksLostData     differenceRisk = "lost data"
	risksRepeatedWork differenceRisk = "repeated work"

	// risksScratchFiles is for the files outside all mounts. No pod can keep them, and Docker too drops them at each update.
	risksScratchFiles differenceRisk = "the container's own files"
	// risksRetry is for work that has failed or was interrupted, and starts again.
	risksRetry    differenceRisk = "a retry of unfinished work"
	risksAccess   differenceRisk = "wider access"
	risksDowntime differenceRisk = "a restart or refused requests"
	risksRefusal  differenceRisk = "a command that fails, and says why"
	risksSurprise differenceRisk = "another output or effect, with all data kept"
)

// differenceRisks has the rows by their first cell.
var differenceRisks = map[string]differenceRisk{
	sharesDirectory: risksSurprise, ownersOfFiles: risksAccess, sharedVolumes: risksDowntime, changedDependencies: risksSurprise,
	anonymousVolumes: risksSurprise, missingContainers: risksRefusal, presentLogs: risksSurprise, removedNetwork: risksSurprise,

	"only root can write to a bind mount whose directory is missing": risksAccess,
	"projects share a volume that has a `name`":                      risksRefusal,
	"`ports` open one host":                                          risksAccess,
	"a published port keeps the client's address":                    risksSurprise,
	"a service's name leads to its containers":                       risksSurprise,
	"the hostname is the container's ID":                             risksSurprise,
	"an unhealthy container gets traffic":                            risksDowntime,
	"a container without `restart` stays stopped after a failure":    risksRetry,
	"each `up` starts a service that has exited":                     risksSurprise,
	"`up -d` returns when the containers have started":               risksRefusal,
	"`down` leaves the containers of `run`":                          risksDowntime,
	"`stop` and `restart` keep a container's files":                  risksScratchFiles,
	"`run` without a command starts a second server on a volume":     risksRefusal,
	"projects are isolated from each other":                          risksAccess,
}

// TestComposeDifferencesAreHarmless needs no lab. It requires that the manual lists exactly the differences that TestComposeAgreesWithDocker
// expects, and that each says what it risks.
func TestComposeDifferencesAreHarmless(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(read(t, "../docs/compose-reference.md"), "## Differences from Docker")
	section, _, _ = strings.Cut(section, "\n## ")
	var listed, observed []string
	for _, row := range regexp.MustCompile(`(?m)^\| (.*?) \|`).FindAllStringSubmatch(section, -1)[1:] {
		listed = append(listed, row[1])
		if risk := differenceRisks[row[1]]; risk == risksLostData || risk == risksRepeatedWork {
			t.Error(safety.LostData.Errorf("the difference %q risks %s: do what Docker does, or refuse", row[1], risk))
		}
	}
	for _, o := range slices.Concat(firstObservations, secondObservations, commandObservations, edgeObservations, pipeObservations) {
		if o.difference != "" {
			observed = append(observed, o.difference)
		}
	}
	for what, rows := range map[string][]string{"an observation": observed, "a risk": slices.Collect(maps.Keys(differenceRisks))} {
		if missing := lacking(listed, rows); len(missing) > 0 {
			t.Errorf("the manual's differences %q lack %s", missing, what)
		}
		if unlisted := lacking(rows, listed); len(unlisted) > 0 {
			t.Errorf("the differences %q have %s, but are not in the manual", unlisted, what)
		}
	}
}
