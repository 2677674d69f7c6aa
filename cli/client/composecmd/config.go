package composecmd

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
)

type configCommand struct {
	Names       []string `arg:"" optional:"" name:"service" help:"Only these services and their dependencies."`
	Quiet       bool     `short:"q" help:"Only check the files. 'peer compose up --dry-run' also checks them against the cluster."`
	Format      string   `enum:"yaml,json" default:"yaml" help:"yaml or json."`
	Output      string   `short:"o" placeholder:"FILE" help:"Write to a file."`
	Services    bool     `help:"Print only the names of the services."`
	Volumes     bool     `help:"Print only the names of the volumes."`
	Networks    bool     `help:"Print only the names of the networks."`
	Profiles    bool     `help:"Print only the names of the profiles."`
	Images      bool     `help:"Print only the names of the images."`
	Environment bool     `help:"Print only the variables that the files can use."`

	NoConsistency       bool   `hidden:"" ignored:"the files are always checked"`
	Hash                string `hidden:"" refused:"'peer compose up --dry-run' shows which services have changed"`
	LockImageDigests    bool   `hidden:"" refused:"each release pins its images itself"`
	ResolveImageDigests bool   `hidden:"" refused:"each release pins its images itself"`
	Models              bool   `hidden:"" refused:"models are not supported"`
	Variables           bool   `hidden:"" refused:"config prints only the resolved project, and warns of each unset variable"`
	NoEnvResolution     bool   `hidden:"" refused:"config prints only the resolved project"`
	NoInterpolate       bool   `hidden:"" refused:"config prints only the resolved project"`
	NoNormalize         bool   `hidden:"" refused:"config prints only the resolved project"`
	NoPathResolution    bool   `hidden:"" refused:"config prints only the resolved project"`
}

// Help returns the details of the help.
func (*configCommand) Help() string {
	return "Contacts no cluster. `peer up -o yaml` prints the Kubernetes objects instead.\n\n\tpeer compose config --services"
}

// Run prints the project.
func (c *configCommand) Run(ctx context.Context, flags *Selection, std stdio.Streams) error {
	files := flags.project()
	options, err := files.LoadOptions()
	if err != nil {
		return err
	}
	options.Profiles = flags.Profile
	options.Enable = c.Names
	loaded, warnings, err := load.Project(ctx, options)
	for _, text := range warnings {
		warning.Relayed.Printf(std.Err, "%s", stdio.Plain(text))
	}
	if err != nil || c.Quiet {
		return err
	}
	project := loaded.Project
	if len(c.Names) > 0 {
		if project, err = project.WithSelectedServices(c.Names); err != nil {
			return err
		}
		project = project.WithoutUnnecessaryResources()
	}
	text, err := c.render(project)
	switch {
	case err != nil:
		return err
	case c.Output != "":
		return os.WriteFile(c.Output, text, 0o600) // it has the values of all variables
	}
	_, err = std.Out.Write(text)
	return err
}

func (c *configCommand) render(project *types.Project) (text []byte, err error) {
	var names []string
	switch {
	case c.Services:
		names = project.ServiceNames()
	case c.Volumes:
		names = project.VolumeNames()
	case c.Networks:
		names = project.NetworkNames()
	case c.Environment:
		names = project.Environment.Values()
	case c.Profiles:
		for _, service := range project.AllServices() {
			names = append(names, service.Profiles...)
		}
	case c.Images:
		for _, service := range project.Services {
			names = append(names, cmp.Or(service.Image, project.Name+"-"+service.Name))
		}
	default:
		if c.Format == "json" {
			text, err = project.MarshalJSON()
			text = append(text, '\n')
		} else {
			text, err = project.MarshalYAML()
		}
		return bytes.ReplaceAll(text, []byte("$"), []byte("$$")), err // so that the result is a Compose file again
	}
	if len(names) == 0 {
		return nil, nil
	}
	slices.Sort(names)
	return []byte(strings.Join(slices.Compact(names), "\n") + "\n"), nil
}
