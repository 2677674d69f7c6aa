package release

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// A plan's base names the latest record, and lists the plan's effects. A commit with any other effect is refused. So whatever has changed since
// the plan, be it a stored variable, a stopped service, a deleted claim or a rollback, the commit does nothing that the user has not seen.
//
// An effect is a phrase that completes "the commit would …". It has names but no values, so its hash reveals nothing.

// noBase is the base of a release without records.
const noBase = "none"

// errUnplanned marks a transaction whose effects differ from the plan's.
var errUnplanned = errors.New("which the plan did not show")

func baseOf(h record.History) string {
	if head := h.Head(); head != nil {
		return string(head.Pointer().UID)
	}
	return noBase
}

// checkBase refuses a commit that does not follow the record from which its plan was made.
func (d *draft) checkBase(h record.History) error {
	switch uid, _, _ := strings.Cut(d.Base, "."); {
	case uid == baseOf(h):
		return nil
	case h.Head() == nil:
		return fmt.Errorf("the records of release %s were deleted since the plan; %w", d.name, errOutdated)
	}
	return fmt.Errorf("%s committed revision %d of release %s since the plan; %w", h.Head().Sender.Username, h.Head().Revision, d.name, errOutdated)
}

// planBase returns the base of a plan with these changes.
func (d *draft) planBase(h record.History, changes []releaseapi.Change) string {
	parts := []string{baseOf(h), hashEffect(d.variablesEffect())}
	for _, change := range changes {
		for _, effect := range effectsOf(change) {
			parts = append(parts, hashEffect(effect))
		}
	}
	return strings.Join(parts, ".")
}

// checkPlanned refuses changes that the draft's plan did not show. A commit may do less than its plan, if somebody has done the rest.
func (d *draft) checkPlanned(changes []releaseapi.Change) error {
	planned := map[string]bool{}
	for _, hash := range strings.Split(d.Base, ".")[1:] {
		planned[hash] = true
	}
	if len(planned) == 0 { // For 0.7: its plans list no effects.
		return nil
	}
	if !planned[hashEffect(d.variablesEffect())] {
		return fmt.Errorf("the stored variables of release %s were changed since the plan; %w", d.name, errOutdated)
	}
	for _, change := range changes {
		if change.Action == releaseapi.Prune || appearsMeanwhile(change.Ref) && planned[hashEffect("create "+change.String())] {
			continue // the manifests alone decide what is pruned; only its time depends on the cluster
		}
		effects := effectsOf(change)
		if i := slices.IndexFunc(effects, func(effect string) bool { return !planned[hashEffect(effect)] }); i >= 0 {
			return fmt.Errorf("the cluster has changed: the commit would %s, %w; %w", effects[i], errUnplanned, errOutdated)
		}
	}
	return nil
}

// variablesEffect identifies the stored variables that the draft was made from.
func (d *draft) variablesEffect() string { return "use the variables of version " + d.variablesVersion }

func effectsOf(change releaseapi.Change) (effects []string) {
	name := change.String()
	if change.Restarts {
		effects = append(effects, "restart "+name)
	}
	if change.Downtime {
		effects = append(effects, "stop "+name)
	}
	switch change.Action {
	case releaseapi.Create, releaseapi.Replace:
		effects = append(effects, string(change.Action)+" "+name)
	case releaseapi.Delete, releaseapi.Prune:
		effects = append(effects, "delete "+name)
	}
	for _, field := range change.Fields {
		effects = append(effects, "change "+field+" of "+name)
	}
	return effects
}

// appearsMeanwhile reports whether an object may be created between a plan and its commit: `peer up` creates the namespace for its images and
// the claims for its data, and the cluster the ServiceAccount of a new namespace.
func appearsMeanwhile(ref releaseapi.Ref) bool {
	kind := manifest.KeyOf(ref).GroupKind
	return kind == manifest.Namespace || kind == manifest.Claim || kind == manifest.ServiceAccount && ref.Name == "default"
}

func hashEffect(effect string) string {
	sum := sha256.Sum256([]byte(effect))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}
