package up

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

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

func isRaced(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }

// readSecret returns a Secret without a resource version if there is none.
func (t *target) readSecret(ctx context.Context, name string) (*corev1.Secret, error) {
	secret, err := t.api.CoreV1().Secrets(t.namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}}, nil
	}
	return secret, err
}

// writeSecret writes a result of readSecret.
func (t *target) writeSecret(ctx context.Context, secret *corev1.Secret, data map[string][]byte) (err error) {
	secret.Data = data
	if secret.ResourceVersion == "" {
		_, err = t.api.CoreV1().Secrets(t.namespace).Create(ctx, secret, metav1.CreateOptions{})
	} else {
		_, err = t.api.CoreV1().Secrets(t.namespace).Update(ctx, secret, metav1.UpdateOptions{})
	}
	return err
}

// recordUsages saves what `peer env set --deploy` needs to know of the Compose files.
func (d *deployment) recordUsages(ctx context.Context, isGood bool) error {
	if d.preview != nil || d.images == nil {
		return nil
	}
	var fresh []variables.Usage
	usages := d.variables.Usages(d.images.next.Salt)
	for _, key := range slices.Sorted(maps.Keys(usages)) {
		usage := usages[key]
		target, converted := d.targets[key]
		usage.Target = target
		if converted && (d.scope == nil || target.Service == "" || d.scope.Fresh[target.Service]) {
			fresh = append(fresh, usage)
		}
	}
	var manifests []json.RawMessage
	for _, m := range d.manifests {
		manifests = append(manifests, m.Object)
	}
	return retry.OnError(retry.DefaultBackoff, isRaced, func() error {
		secret, err := d.readSecret(ctx, variables.RecordSecret(d.release))
		if err != nil || secret.ResourceVersion == "" && !d.variables.Any() && len(d.images.project.Secrets) == 0 {
			return err
		}
		next, err := variables.ReadRecord(secret.Data).With(fresh, decodeObjects(manifests), isGood)
		if err != nil || maps.Equal(variables.Read(next.Data()), variables.Read(secret.Data)) {
			return err
		}
		return d.writeSecret(ctx, secret, next.Data())
	})
}

// noteKeptVariables names the variables that a restart of some services does not deploy. Services have the names of their objects.
// It is only a note, so what cannot be read is left out.
func (a *App) noteKeptVariables(ctx context.Context, out io.Writer, services []string) {
	names := a.editedVariables(ctx, services)
	if a.Files == nil {
		list, _ := a.target.releases.Variables(ctx, a.Release)
		for _, v := range list.Variables {
			if v.Pending && slices.ContainsFunc(v.Services, func(name string) bool { return slices.Contains(services, compose.ServiceName(name)) }) {
				names = append(names, v.Name)
			}
		}
	}
	if len(names) > 0 {
		slices.Sort(names)
		note := "note: the services keep their deployed values of " + strings.Join(slices.Compact(names), ", ") + "; `peer up` deploys the new ones"
		fmt.Fprintln(out, stdio.Plain(a.target.id.Stage.InSuggestions(note)))
	}
}

// editedVariables compares the environments in the Compose files with the deployed ones. An empty value may only lack its env file.
func (a *App) editedVariables(ctx context.Context, services []string) (names []string) {
	options, err := a.flags.LoadOptions()
	if a.Files == nil || err != nil || len(services) == 0 {
		return nil
	}
	options.Stored = a.target.stored
	options.Preview = a.target.preview
	for name := range a.Files.AllServices() {
		if slices.Contains(services, compose.ServiceName(name)) {
			options.Enable = append(options.Enable, name)
		}
	}
	project, _, err := load.Project(ctx, options)
	if err != nil {
		return nil
	}
	parts, _ := a.Deployed(ctx)
	for _, name := range options.Enable {
		deployed, found := environmentIn(parts, compose.ServiceName(name))
		for key, value := range project.Services[name].Environment.ToMapping() {
			if found && value != "" && value != deployed[key] && variables.CheckName(key) == nil {
				names = append(names, key)
			}
		}
	}
	return names
}

// environmentIn returns the data of the Secret of a deployed service.
func environmentIn(parts []compose.Part, service string) (values variables.Stored, isDeployed bool) {
	for _, part := range parts {
		var secret corev1.Secret
		isDeployed = isDeployed || part.Service == service
		if part.Service == service && part.Kind == "Secret" && json.Unmarshal(part.Object, &secret) == nil {
			values = variables.Read(secret.Data)
		}
	}
	return values, isDeployed
}

// printVariableWarnings names the stored variables that do not reach the deployed services. They are only warnings, so an error is none.
func (t *target) printVariableWarnings(ctx context.Context, out io.Writer) *releaseapi.Variables {
	list, _ := t.releases.Variables(ctx, t.release)
	for _, text := range list.Warnings {
		warning.Relayed.Printf(out, "%s", stdio.Plain(t.id.Stage.InSuggestions(text)))
	}
	return list
}
