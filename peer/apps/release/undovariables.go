package release

import (
	"context"
	"path"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/record"
)

// A value that an undo or a rollback has taken from the services must not return with the next change of another variable.
//
// An undo reverts the stored values, as its plan says. A rollback reverts only those that were stored with the failed revision. Nobody confirms
// a rollback, and a value that was stored earlier may exist nowhere else. Such a value stays stored, and is marked as RolledBack.

// reversion is the return of stored variables to their values in an earlier revision.
type reversion struct {
	read   variableSecrets
	stored variables.Stored
	// names have changed in stored.
	names []string
}

// compareVariables compares stored variables with a revision.
func compareVariables(r *record.Record, usages variables.Record, stored variables.Stored) (*variables.Plan, error) {
	objects, err := r.Manifests()
	if err != nil {
		return nil, err
	}
	return usages.Plan(objects, stored)
}

// planReversion finds the stored values that the revision from has, and the revision to has not. It considers the names that match.
func (s *session) planReversion(ctx context.Context, from, to *record.Record, matches func(name string) bool) (r reversion, err error) {
	if r.read, err = s.readVariableSecrets(ctx, to.Name); apierrors.IsForbidden(err) { // this user deploys no variables either
		return reversion{}, nil
	}
	if err != nil || from == nil || len(r.read.stored.Data) == 0 {
		return reversion{}, err
	}
	stored, usages := variables.Read(r.read.stored.Data), variables.ReadRecord(r.read.usages.Data)
	before, noBefore := compareVariables(from, usages, stored)
	after, noAfter := compareVariables(to, usages, stored)
	if noBefore != nil || noAfter != nil {
		s.warn(warning.Incomplete, "the stored variables stay as they are, because their values in revisions %d and %d are not recorded",
			from.Revision, to.Revision)
		return r, nil
	}
	names := after.Select(func(v releaseapi.Variable) bool { return v.Pending && before.Deploys(v.Name) && matches(v.Name) })
	var unknown []string
	if r.stored, unknown = after.Reset(names); len(unknown) > 0 {
		s.warn(warning.Inherent, "the earlier value of %s is not recorded, so the stored one stays, as your files do: change it before `peer up`",
			strings.Join(unknown, ", "))
	}
	r.names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(unknown, name) })
	return r, nil
}

func (s *session) revertVariables(ctx context.Context, r reversion, dryRun bool) error {
	if len(r.names) == 0 {
		return nil
	}
	return s.writeSecret(ctx, r.read.stored, r.stored.Data(), dryRun)
}

// undoVariables adds the stored variables to the draft of an undo, and returns the names of those that it reverts.
func (s *session) undoVariables(ctx context.Context, d *draft, from, to *record.Record, dryRun bool) ([]string, error) {
	r, err := s.planReversion(ctx, from, to, func(string) bool { return true })
	if err != nil || len(r.names) == 0 {
		return nil, err
	}
	d.variablesVersion = r.read.stored.ResourceVersion
	d.storeVariables = func(ctx context.Context) error { return s.revertVariables(ctx, r, false) }
	if dryRun {
		err = s.revertVariables(ctx, r, true)
	}
	return r.names, err
}

// rollBackVariables is part of the transaction of a rollback, and never the reason for its failure.
func (s *session) rollBackVariables(ctx context.Context, failed, good *record.Record) error {
	if len(failed.Variables) == 0 {
		return nil
	}
	r, err := s.planReversion(ctx, failed, good, func(name string) bool { return slices.Contains(failed.Variables, name) })
	if err == nil {
		err = s.revertVariables(ctx, r, false)
	}
	switch {
	case aborts(ctx, err):
		return err
	case err != nil:
		s.warn(warning.Failed, "the stored variables were not rolled back: %v", err)
	case len(r.names) > 0:
		s.warn(warning.Failed, "the rollback has also reverted the stored %s", strings.Join(r.names, ", "))
	}
	return nil
}

// markRolledBack marks the pending values whose last deployment was rolled back. The user asks for the values in set again.
func markRolledBack(plan *variables.Plan, h record.History, usages variables.Record, stored variables.Stored, set map[string]string) {
	if h.Find(func(r *record.Record) bool { return r.Reverted }) == nil {
		return
	}
	open := plan.Select(func(v releaseapi.Variable) bool { _, named := set[v.Name]; return v.Pending && !named })
	for _, r := range slices.Backward(h.Records) {
		if len(open) == 0 {
			return
		}
		then, unknown := compareVariables(r, usages, stored)
		if unknown != nil {
			continue
		}
		for _, name := range open {
			plan.Variable(name).RolledBack = r.Reverted && then.Deploys(name)
		}
		open = slices.DeleteFunc(open, then.Deploys)
	}
}

// warnOfStoredVariables tells a user who has just changed a stored variable that an undo reverts something else.
func (s *session) warnOfStoredVariables(changes []history.Change) {
	isStored := func(c history.Change) bool { return releaseapi.IsVariablesSecret(path.Base(c.Key)) }
	if slices.ContainsFunc(lastBurst(changes, s.user.GetName()), isStored) {
		s.warn(warning.Surprise, "this does not revert your last change of the stored variables; `peer env reset` does")
	}
}
