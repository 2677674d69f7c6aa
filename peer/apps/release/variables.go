package release

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

var secretResource = corev1.SchemeGroupVersion.WithResource("secrets")

// variableSecrets are the Secrets that a change of variables reads and writes. One that does not exist has no resource version.
type variableSecrets struct{ stored, usages *corev1.Secret }

// readVariableSecrets reads as the user. A plan compares the stored values with the release's Secrets, so the user must be able to read all.
func (s *session) readVariableSecrets(ctx context.Context, release string) (read variableSecrets, err error) {
	if !s.may(ctx, "get", secretResource.GroupResource(), s.namespace, "") {
		return read, apierrors.NewForbidden(secretResource.GroupResource(), releaseapi.VariablesSecret(release),
			fmt.Errorf("user %q cannot get the Secrets of namespace %q: variables need the role edit", s.user.GetName(), s.namespace))
	}
	if read.stored, err = s.readSecret(ctx, releaseapi.VariablesSecret(release)); err != nil {
		return read, err
	}
	read.usages, err = s.readSecret(ctx, variables.RecordSecret(release))
	return read, err
}

func (s *session) readSecret(ctx context.Context, name string) (*corev1.Secret, error) {
	secret := &corev1.Secret{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: manifest.Secret.Kind}, ObjectMeta: metav1.ObjectMeta{Name: name}}
	live, err := lookUp(ctx, s.objects(secretResource, releaseapi.Ref{Kind: secret.Kind, Name: name}), name)
	if err != nil || live == nil {
		return secret, err
	}
	return secret, runtime.DefaultUnstructuredConverter.FromUnstructured(live.Object, secret)
}

// writeSecret fails with a conflict if the Secret has changed since it was read.
func (s *session) writeSecret(ctx context.Context, read *corev1.Secret, data map[string][]byte, dryRun bool) error {
	if maps.Equal(variables.Read(read.Data), variables.Read(data)) {
		return nil
	}
	secret := read.DeepCopy()
	secret.Data = data
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(secret)
	if err != nil {
		return err
	}
	client := s.objects(secretResource, releaseapi.Ref{Kind: secret.Kind, Name: secret.Name})
	if secret.ResourceVersion == "" {
		_, err = client.Create(ctx, &unstructured.Unstructured{Object: fields}, metav1.CreateOptions{DryRun: dryRunOption(dryRun)})
	} else {
		_, err = client.Update(ctx, &unstructured.Unstructured{Object: fields}, metav1.UpdateOptions{DryRun: dryRunOption(dryRun)})
	}
	return err
}

// planVariables compares stored variables with the applied revision. set are those that the request sets. The error says what the user can
// do instead.
func planVariables(h record.History, release string, usages *corev1.Secret, stored variables.Stored,
	set map[string]string) (*variables.Plan, error) {
	current := h.Current()
	if current == nil {
		return nil, fmt.Errorf("release %s is not deployed: store the variables, and run `peer up`", release)
	}
	if head := h.Head(); head.Reverted && len(head.NoRollbackFor) > 0 {
		return nil, fmt.Errorf("%s kept its new version when revision %d was rolled back, and would lose it: run `peer up` first",
			head.NoRollbackFor[0], head.Revision)
	}
	objects, err := current.Manifests()
	if err != nil {
		return nil, err
	}
	uses := variables.ReadRecord(usages.Data)
	plan, err := uses.Plan(objects, stored)
	if err != nil {
		return nil, fmt.Errorf("release %s needs its Compose files: %w; store the variables, and run `peer up --no-build` in a checkout of %s",
			release, err, describeCommit(current))
	}
	markRolledBack(plan, h, uses, stored, set)
	return plan, nil
}

func describeCommit(r *record.Record) string {
	if r.Commit.IsValid() {
		return "commit " + r.Commit.String()
	}
	return "the deployed version"
}

// variableWarnings names the stored variables that do not reach the services.
func variableWarnings(plan *variables.Plan) []string {
	warnings := slices.Clone(plan.Contradicted)
	if unused := plan.Select(variables.IsUnused); len(unused) > 0 {
		warnings = append(warnings, variables.Unused(unused))
	}
	return warnings
}

// listVariables returns the value only of the variable that is asked for.
func (s *session) listVariables(ctx context.Context, release, withValue string) (*releaseapi.Variables, error) {
	read, err := s.readVariableSecrets(ctx, release)
	if err != nil {
		return nil, err
	}
	all, err := s.histories(ctx)
	if err != nil {
		return nil, err
	}
	stored, list := variables.Read(read.stored.Data), &releaseapi.Variables{Variables: []releaseapi.Variable{}}
	plan, err := planVariables(all[release], release, read.usages, stored, nil)
	if err != nil {
		list.Unknown = err.Error()
	} else {
		list.Warnings = variableWarnings(plan)
	}
	for _, name := range stored.Names() {
		v := releaseapi.Variable{Name: name}
		if plan != nil {
			v = *plan.Variable(name)
		}
		if name == withValue {
			v.Value = new(stored[name])
		}
		list.Variables = append(list.Variables, v)
	}
	return list, nil
}

// changeVariables stores variables, and with Deploy commits them in the same transaction as a revision.
func (s *session) changeVariables(ctx context.Context, release string, request releaseapi.Request, dryRun bool) (*releaseapi.Result, error) {
	edit := request.Variables
	switch {
	case len(request.Manifests)+len(request.Untouched)+len(request.NoRollbackFor) > 0 || request.Remove || request.RemoveClaims:
		return nil, apierrors.NewBadRequest("a request with variables names no objects, and removes none")
	case len(edit.Reset) > 0 && (edit.Deploy || len(edit.Set)+len(edit.Unset) > 0):
		return nil, apierrors.NewBadRequest("a request that resets variables does nothing else")
	case edit.Deploy && len(edit.Unset) > 0:
		return nil, refuse("only `peer up` deploys the removal of a variable, because an env file may have another value for it")
	}
	if err := variables.Check(edit.Set); err != nil {
		return nil, refuse("%v", err)
	}
	return s.repeat(ctx, func() (*releaseapi.Result, error) {
		read, err := s.readVariableSecrets(ctx, release)
		if err != nil {
			return nil, err
		}
		all, err := s.histories(ctx)
		if err != nil {
			return nil, err
		}
		if result := repeated(all, request.ID); result != nil && !dryRun {
			return result, nil
		}
		stored := variables.Read(read.stored.Data)
		outdated := stored.Outdated(edit.Set)
		maps.Copy(stored, edit.Set)
		for _, name := range edit.Unset {
			stored.Unset(name)
		}
		plan, err := planVariables(all[release], release, read.usages, stored, edit.Set)
		switch {
		case len(edit.Reset) > 0 && err == nil:
			return s.resetVariables(ctx, plan, read, edit.Reset, dryRun)
		case len(edit.Reset) > 0:
			return nil, refuse("%v; nothing was changed", err)
		case !edit.Deploy:
			if err == nil {
				outdated = append(outdated, variableWarnings(plan)...)
			}
			s.warnings = outdated
			result := &releaseapi.Result{Summary: "The services keep their values until the variables are deployed.", Base: baseOf(all[release])}
			return result, s.writeSecret(ctx, read.stored, stored.Data(), dryRun)
		case err != nil:
			return nil, refuse("%v; nothing was changed", err)
		}
		if problems := append(undeployable(plan, edit.Set, all[release].Current()), outdated...); len(problems) > 0 {
			return nil, refuse("%s; nothing was changed", strings.Join(problems, "\n"))
		}
		return s.deployVariables(ctx, &draft{name: release, Request: request}, all, plan, read, stored, dryRun)
	})
}

// resetVariables discards stored values that are not deployed.
func (s *session) resetVariables(ctx context.Context, plan *variables.Plan, read variableSecrets, names []string,
	dryRun bool) (*releaseapi.Result, error) {
	for _, name := range names {
		if v := plan.Variable(name); v == nil || variables.IsUnused(*v) {
			return nil, refuse("no deployed service gets a stored %s; nothing was changed", name)
		}
	}
	stored, unknown := plan.Reset(slices.DeleteFunc(slices.Clone(names), plan.Deploys))
	if len(unknown) > 0 {
		return nil, refuse("the deployed value of %s is not recorded: set it with `peer env set`; nothing was changed", strings.Join(unknown, ", "))
	}
	result := &releaseapi.Result{Summary: fmt.Sprintf("The stored variables agree with the services on %s.", strings.Join(names, ", "))}
	return result, s.writeSecret(ctx, read.stored, stored.Data(), dryRun)
}

// undeployable says why variables that the user has named would not take effect.
func undeployable(plan *variables.Plan, named map[string]string, current *record.Record) (problems []string) {
	for _, name := range slices.Sorted(maps.Keys(named)) {
		switch v := *plan.Variable(name); {
		case variables.IsHeld(v):
			problems = append(problems, fmt.Sprintf("%s is used in %s, which needs the files: store it, and run `peer up` in a checkout of %s",
				name, strings.Join(v.Fixed, ", "), describeCommit(current)))
		case variables.IsUnused(v):
			problems = append(problems, fmt.Sprintf("no deployed service gets %s: check the name, or store it for the next `peer up`", name))
		}
	}
	if len(problems) > 0 {
		problems = append(problems, plan.Contradicted...)
	}
	return problems
}

func (s *session) deployVariables(ctx context.Context, d *draft, all map[string]record.History, plan *variables.Plan, read variableSecrets,
	stored variables.Stored, dryRun bool) (*releaseapi.Result, error) {
	h := all[d.name]
	current := h.Current()
	s.warnings = variableWarnings(plan)
	for _, name := range plan.Select(variables.IsHeld) {
		if len(plan.Variable(name).Fixed) == 0 {
			s.warn(warning.Surprise, "%s keeps its deployed value, because the stored one was rolled back: "+
				"set it again, or run `peer env reset %[1]s`", name)
			continue
		}
		s.warn(warning.Surprise, "%s keeps its deployed value until the next `peer up`, because it is used in %s", name,
			strings.Join(plan.Variable(name).Fixed, ", "))
	}
	applied := plan.Select(func(v releaseapi.Variable) bool { return v.Pending && !variables.IsHeld(v) })
	objects, usages, err := plan.Apply(h.Head().Reverted) // only a good revision ends the problem of a failed one
	if err != nil {
		return nil, refuse("%v; nothing was changed", err)
	}
	store := func(ctx context.Context, dryRun bool) error {
		return s.writeSecret(ctx, read.stored, stored.Data(), dryRun)
	}
	d.variablesVersion = read.stored.ResourceVersion
	if objects == nil {
		if err := d.checkPlanned(nil); err != nil && !dryRun {
			return nil, err
		}
		return &releaseapi.Result{Base: d.planBase(h, nil), UpToDate: true, Release: current.Release()}, store(ctx, dryRun)
	}
	if dryRun {
		if err := store(ctx, true); err != nil {
			return nil, err
		}
	}
	d.Objects = objects
	d.commit = current.Commit
	d.origin = current.Origin
	d.reverting = true // as in an undo, claims keep their size, and stopped services stay stopped
	d.storeVariables = func(ctx context.Context) error {
		if err := store(ctx, false); err != nil {
			return err
		}
		return s.writeSecret(ctx, read.usages, usages.Data(), false)
	}
	for _, o := range objects {
		item, _ := h.Head().Inventory.Find(manifest.KeyOf(o.Ref()))
		if o.GetLabels()[composepod.ServiceLabel] != "" && o.Kind() != manifest.Claim && item.Digest == record.Digest(o) {
			d.Untouched = append(d.Untouched, o.Ref())
		}
	}
	result, err := s.attempt(ctx, d, all, dryRun)
	if err == nil {
		names := cmp.Or(strings.Join(applied, ", "), "variables")
		result.Summary = fmt.Sprintf("Deploy the stored %s with the images and files of revision %d.", names, current.Revision)
	}
	return result, err
}
