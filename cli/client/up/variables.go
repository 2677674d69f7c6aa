package up

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"shoal/cli/client/compose"
)

// changedVariables names the variables that a Compose release changes. The plan itself shows only that one Secret replaces another.
func (d *deployment) changedVariables(ctx context.Context) []compose.Finding {
	if d.images == nil || d.missing {
		return nil
	}
	current, err := d.releases.Current(ctx, d.release)
	if err != nil { // the first release; the plan is complete without these notes
		return nil
	}
	var next []json.RawMessage
	for _, manifest := range d.manifests {
		next = append(next, manifest.Object)
	}
	return compareVariables(current.Manifests, next)
}

// variables returns the environments by service. They are the only Secrets that belong to one service.
func variables(objects []json.RawMessage) map[string]map[string]string {
	all := map[string]map[string]string{}
	for _, object := range objects {
		var secret struct {
			Kind     string
			Metadata struct{ Labels map[string]string }
			Data     map[string]string
		}
		if json.Unmarshal(object, &secret) == nil && secret.Kind == "Secret" && secret.Metadata.Labels[compose.ServiceLabel] != "" {
			all[secret.Metadata.Labels[compose.ServiceLabel]] = secret.Data
		}
	}
	return all
}

func compareVariables(current, next []json.RawMessage) []compose.Finding {
	var notes []compose.Finding
	before, after := variables(current), variables(next)
	for _, service := range slices.Sorted(maps.Keys(after)) {
		names := map[string][]string{} // by verb
		for name, value := range after[service] {
			if old, had := before[service][name]; !had {
				names["adds"] = append(names["adds"], name)
			} else if old != value {
				names["changes"] = append(names["changes"], name)
			}
		}
		for name := range before[service] {
			if _, has := after[service][name]; !has {
				names["removes"] = append(names["removes"], name)
			}
		}
		var parts []string
		for _, verb := range slices.Sorted(maps.Keys(names)) {
			parts = append(parts, verb+" "+strings.Join(slices.Sorted(slices.Values(names[verb])), ", "))
		}
		if len(parts) > 0 {
			notes = append(notes, compose.Finding{Key: "services." + service + ".environment", Message: strings.Join(parts, "; ")})
		}
	}
	return notes
}
