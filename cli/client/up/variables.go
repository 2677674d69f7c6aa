package up

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
	"shoal/peer/wire/releaseapi"
)

// readVariables returns the stored variables. It is nil without their Secret, and for a user who may not read Secrets, and so cannot deploy.
func (t *target) readVariables(ctx context.Context) (map[string]string, error) {
	secret, err := t.api.CoreV1().Secrets(t.namespace).Get(ctx, releaseapi.VariablesSecret(t.release), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err):
		t.variablesHidden = apierrors.IsForbidden(err)
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read the stored variables: %w", err)
	}
	return variables.Read(secret.Data), nil
}

// checkStored refuses a release whose stored variables were changed during its build.
func (d *deployment) checkStored(ctx context.Context) error {
	if d.variables == nil {
		return nil
	}
	current, err := d.readVariables(ctx)
	if err == nil && !maps.Equal(current, d.stored) {
		return fmt.Errorf("the stored variables of release %s changed while it was prepared, so nothing was changed: run the command again",
			d.release)
	}
	return err
}

// inputs says what the last deployment was made from. It is a ConfigMap outside the release, because the same values from a laptop's .env and
// from the shell of CI must not make two revisions. It has no values.
type inputs struct {
	Variables load.Sources   `json:"variables"`
	Selection load.Selection `json:"selection,omitzero"`
	// Commit was deployed after Revision and changed nothing, so the revision has the images of that commit too.
	Revision int                   `json:"revision,omitempty"`
	Commit   *releaseapi.GitCommit `json:"commit,omitempty"`
}

const inputsKey = "inputs"

func inputsName(release string) string { return releaseapi.OneOffPrefix + "inputs." + release }

// readInputs returns nil if nothing is recorded.
func (t *target) readInputs(ctx context.Context) (*inputs, error) {
	object, err := t.api.CoreV1().ConfigMaps(t.namespace).Get(ctx, inputsName(t.release), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err): // a write reports the missing permission
		return nil, nil
	case err != nil:
		return nil, err
	}
	recorded := &inputs{}
	if json.Unmarshal([]byte(object.Data[inputsKey]), recorded) != nil {
		return nil, fmt.Errorf("the ConfigMap %s does not list the variables of this project: delete it, and it is written again", object.Name)
	}
	return recorded, nil
}

func (t *target) writeInputs(ctx context.Context, next inputs) error {
	data, err := json.Marshal(next)
	if err != nil {
		return err
	}
	client := t.api.CoreV1().ConfigMaps(t.namespace)
	object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: inputsName(t.release)}, Data: map[string]string{inputsKey: string(data)}}
	return retry.OnError(retry.DefaultRetry, apierrors.IsAlreadyExists, func() error {
		_, err := client.Update(ctx, object, metav1.UpdateOptions{})
		if apierrors.IsNotFound(err) {
			_, err = client.Create(ctx, object, metav1.CreateOptions{})
		}
		return err
	})
}

func (d *deployment) deploys(service string) bool { return d.scope == nil || d.scope.converts(service) }

// checkVariables asks for consent if variables are lost together with their source, and returns the warnings about the others.
func (c *Command) checkVariables(ctx context.Context, std stdio.Streams, d *deployment) (findings []compose.Finding, err error) {
	if d.inputs, err = d.readInputs(ctx); err != nil {
		return nil, err
	}
	findings = d.variables.Findings(d.deploys)
	for i := range findings {
		findings[i].Message = c.Stage.InSuggestions(findings[i].Message)
		findings[i].Remedy = c.Stage.InSuggestions(findings[i].Remedy)
	}
	if err := (&compose.Result{Findings: findings}).Err(); err != nil {
		return nil, err
	}
	warn := func(class warning.Class, format string, args ...any) {
		findings = append(findings, compose.Finding{Severity: compose.Warning, Key: "variables", Message: class.Textf(format, args...)})
	}
	if d.inputs == nil {
		return findings, c.checkUnrecorded(ctx, std, d)
	}
	var lost, flags []string
	for _, was := range d.variables.Deviations(d.inputs.Selection, d.scope == nil) {
		had := fmt.Sprintf("the %s %s from %s", was.Kind, strings.Join(was.Names, ", "), was.Source)
		if !was.Missing {
			warn(warning.Surprise, "the last deployment had %s, and this one does not; `%s` selects them", had, was.Flags)
			continue
		}
		lost = append(lost, had)
		flags = append(flags, was.Flags)
	}
	if len(lost) > 0 {
		reason := "the last deployment had " + strings.Join(lost, " and ") + "; that source is missing now, so services would change or be removed"
		if err := c.consent(ctx, std, riskUnsetVariable, reason, "restore it, or pass `"+strings.Join(flags, " ")+"`"); err != nil {
			return nil, err
		}
	}
	missing, dropped := d.variables.Lost(d.inputs.Variables, d.deploys)
	emptied := d.variables.Emptied(d.inputs.Variables, d.deploys, d.deployedValues(ctx))
	for _, source := range slices.Sorted(maps.Keys(dropped)) {
		if names := slices.DeleteFunc(dropped[source], func(name string) bool { return slices.Contains(emptied[source], name) }); len(names) > 0 {
			warn(warning.Surprise, "the last deployment had values for %s from %s, and this one has none", strings.Join(names, ", "), source)
		}
	}
	if len(missing) > 0 {
		err = c.consent(ctx, std, riskUnsetVariable,
			"the last deployment had "+describeSources(missing)+"; that source is missing now, so the services would lose the values",
			"restore it, or run `"+c.importCommand()+"` where the env file is")
	}
	if err == nil && len(emptied) > 0 {
		err = c.consent(ctx, std, riskUnsetVariable,
			"the last deployment had "+describeSources(emptied)+"; there is no value now, so the services would lose a secret",
			"set the value, or store it once with `"+c.Stage.InSuggestions("peer env set")+"`")
	}
	return findings, err
}

// checkSecretFiles asks for consent if an empty file would replace a deployed secret. A pipeline writes one from a variable that it lacks.
func (c *Command) checkSecretFiles(ctx context.Context, std stdio.Streams, d *deployment, project *compose.Project, result *compose.Result) error {
	for _, name := range slices.Sorted(maps.Keys(project.Secrets)) {
		local := project.Paths[project.Secrets[name].File]
		target, isUsed := result.Targets["secrets."+name]
		if !isUsed || local.Kind != compose.File || local.Size > 0 {
			continue
		}
		hasContent, err := d.hasDeployedContent(ctx, target.Prefix)
		if hasContent {
			reason := fmt.Sprintf("%s is empty, so the services would lose the secret %s", local.Name, name)
			err = c.consent(ctx, std, riskUnsetVariable, reason, "restore the file")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hasDeployedContent reports whether the applied revision has a Secret with a stem that is not empty.
func (t *target) hasDeployedContent(ctx context.Context, stem string) (bool, error) {
	_, parts, err := t.readCurrent(ctx)
	i := slices.IndexFunc(parts, func(p compose.Part) bool { return p.Kind == "Secret" && variables.Stem(p.Name) == stem })
	if i < 0 {
		return false, err
	}
	secret, err := t.readSecret(ctx, parts[i].Name)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(slices.Collect(maps.Values(secret.Data)), func(content []byte) bool { return len(content) > 0 }), nil
}

func describeSources(sources load.Sources) string {
	var parts []string
	for _, source := range slices.Sorted(maps.Keys(sources)) {
		parts = append(parts, fmt.Sprintf("%s from %s", strings.Join(sources[source], ", "), source))
	}
	return strings.Join(parts, " and ")
}

// checkUnrecorded stands in for checkVariables if the sources of the deployed variables are not known.
func (c *Command) checkUnrecorded(ctx context.Context, std stdio.Streams, d *deployment) error {
	deployed := d.deployedValues(ctx)
	lost := slices.DeleteFunc(d.variables.Unset(d.deploys), func(name string) bool { return !d.deployed || deployed(name) == "" })
	if len(lost) == 0 {
		return nil
	}
	return c.consent(ctx, std, riskUnsetVariable,
		"there is no env file, and "+strings.Join(lost, ", ")+" are not set, so the services would lose their values",
		"set them, or run `"+c.importCommand()+"` where the env file is")
}

// deployedValues returns a function that looks a variable up in the environments of the deployed services. It reads them at its first call.
func (t *target) deployedValues(ctx context.Context) func(name string) string {
	read := sync.OnceValue(func() compose.SecretData {
		all, _ := t.secretData(ctx) // the name alone then decides what is a secret
		return all
	})
	return func(name string) string {
		for _, data := range read() {
			if len(data[name]) > 0 {
				return string(data[name])
			}
		}
		return ""
	}
}

func (c *Command) importCommand() string {
	if c.Stage != "" {
		return "peer env import --stage " + string(c.Stage.Shared())
	}
	return "peer env import"
}

// recordInputs follows a commit, so a failure is left to checkSaved. Until the revision is good, the last variables stay listed: a rollback
// would bring them back.
func (d *deployment) recordInputs(ctx context.Context, warnings io.Writer, isGood bool) {
	if d.variables == nil {
		return
	}
	d.unrecorded = nil
	if err := d.recordUsages(ctx, isGood); err != nil {
		warning.Unavailable.Printf(warnings, "`peer env set --deploy` may be refused, because the uses of the variables were not saved: %s",
			stdio.Plain(err.Error()))
	}
	var last inputs
	if d.inputs != nil {
		last = *d.inputs
	}
	next := last
	next.Variables = d.variables.Next(last.Variables, d.deploys)
	if isGood || last.Selection.Files.Source+last.Selection.Profiles.Source == "" {
		next.Selection = d.variables.NextSelection(last.Selection, d.scope == nil)
	}
	isWhole := d.scope == nil || d.scope.isWhole(d.images.project)
	if own := d.releases.GitCommit; isGood && isWhole && d.plan.UpToDate && own != nil && own.String() != d.plan.Release.Commit.String() {
		if !own.Dirty || last.Revision != d.plan.Release.Revision || !last.Commit.IsValid() || last.Commit.Dirty { // a clean one may await promotion
			next.Revision = d.plan.Release.Revision
			next.Commit = own
		}
	}
	for source, names := range last.Variables {
		if !isGood {
			next.Variables[source] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(next.Variables[source], names))))
		}
	}
	isDefault := reflect.ValueOf(next.Selection).IsZero() && !d.variables.Any()
	if reflect.DeepEqual(next, last) || d.inputs == nil && next.Commit == nil && isDefault {
		return
	}
	if err := d.writeInputs(ctx, next); err != nil {
		d.unrecorded = fmt.Errorf("a later deployment may lose variables unnoticed, because their names were not saved: %w", err)
		return
	}
	d.inputs = &next
}

// checkSaved fails a command that has done its work, but could not save what protects the next one.
func (d *deployment) checkSaved() error {
	err := d.unrecorded
	if d.images != nil {
		err = errors.Join(err, d.images.unkept)
	}
	if err != nil {
		return fmt.Errorf("%w\nthe deployed services are not affected: remove the cause, and run the command again", err)
	}
	return nil
}

// leaveVariables follows the removal of a release. Without its volumes, no data depends on the values of the last deployment.
func (t *target) leaveVariables(ctx context.Context, out io.Writer, withVolumes bool) {
	if withVolumes {
		err := t.api.CoreV1().ConfigMaps(t.namespace).Delete(ctx, inputsName(t.release), metav1.DeleteOptions{})
		ofUsages := t.api.CoreV1().Secrets(t.namespace).Delete(ctx, variables.RecordSecret(t.release), metav1.DeleteOptions{})
		for _, err := range []error{err, ofUsages} {
			if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err) {
				warning.Cost.Printf(out, "the list of the release's variables was not deleted: %s", stdio.Plain(err.Error()))
			}
		}
	}
	if stored, _ := t.readVariables(ctx); len(stored) > 0 { // only a note
		fmt.Fprintln(out, "note: the stored variables stay; `peer env unset` removes them")
	}
}

// consentToTakeovers asks before a stage gets the URL of another project.
func (c *Command) consentToTakeovers(ctx context.Context, std stdio.Streams, d *deployment, takeovers []compose.Takeover) error {
	if d.id.Stage == "" { // a switch from blue to green needs that; the conversion has warned
		return nil
	}
	var reasons []string
	for _, takeover := range takeovers {
		if d.scope == nil || d.scope.Fresh[takeover.Service] {
			reasons = append(reasons, takeover.Reason)
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	return c.consent(ctx, std, compose.RiskSameURL, strings.Join(reasons, "; ")+"; this project would get the requests whenever that one is down",
		"give this project a URL of its own")
}
