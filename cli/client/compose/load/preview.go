package load

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"shoal/cli/client/compose"
	"shoal/internal/rules/preview"
)

// previewPrefix begins the Stage of one preview. The flag --stage accepts no such value.
const previewPrefix = string(Preview) + "/"

// PreviewOf returns the stage that selects a preview.
func PreviewOf(name string) (Stage, error) {
	if err := preview.CheckName(name); err != nil {
		return "", fmt.Errorf("%w; check the variable that it comes from. Nothing was changed", err)
	}
	return Stage(previewPrefix + name), nil
}

// PreviewName returns the name of the preview that a stage selects, or "".
func (s Stage) PreviewName() string {
	if name, is := strings.CutPrefix(string(s), previewPrefix); is {
		return name
	}
	return ""
}

// Shared returns the stage whose files and stored variables apply. All previews have the same.
func (s Stage) Shared() Stage {
	if s.PreviewName() != "" {
		return Preview
	}
	return s
}

// OfflineDomain stands in for the setting preview-domain while the cluster was not asked.
const OfflineDomain = "preview.invalid"

// asPreview returns the options for loading the files of a preview, whose name is pinned already.
func (o Options) asPreview() Options {
	if name := o.Stage.PreviewName(); name != "" {
		o.Preview = cmp.Or(o.Preview, &compose.Preview{Name: name, Namespace: o.Name, Domain: OfflineDomain})
		o.Stage = Preview
		o.Environ = append(slices.Clip(o.Environ), compose.PreviewVariable+"="+name)
	}
	return o
}

var urlVariable = regexp.MustCompile(compose.URLVariablePrefix + `\w+`)

// withPreviewURLs sets the variables with a preview's URLs. Those follow from the project, so it is first loaded with a placeholder for each.
func (o Options) withPreviewURLs(ctx context.Context) Options {
	if o.Preview == nil {
		return o
	}
	draft := o
	draft.Environ = slices.Clone(o.Environ)
	for _, file := range o.Files {
		text, _ := readCompose(file) // the caller's load reports all errors
		for _, name := range urlVariable.FindAllString(text, -1) {
			draft.Environ = append(draft.Environ, fmt.Sprintf("%s=https://%s.%s", name, compose.Name(name), OfflineDomain))
		}
	}
	var project *compose.Project
	if _, err := withLibrary(func() (err error) {
		project, err = draft.load(ctx, &loaded{variables: newVariables(draft)})
		return err
	}); err != nil {
		return draft
	}
	project.Preview = o.Preview
	o.Environ = slices.Clone(o.Environ)
	for name, url := range compose.Convert(compose.Input{Project: project}).PreviewURLs {
		o.Environ = append(o.Environ, name+"="+url)
	}
	return o
}
