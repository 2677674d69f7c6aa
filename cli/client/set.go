package client

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/renamed"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/setting"
)

// setCommand shows and changes settings of the whole cluster.
type setCommand struct {
	Name  string  `arg:"" optional:"" help:"The setting: ${settings}. Omit to show all."`
	Value *string `arg:"" optional:"" dashes:"" help:"The new value, which may begin with dashes. Omit to show the setting."`
	connect.Flags
}

// Run changes one setting, or prints it, or all.
func (s *setCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	if name, value, both := strings.Cut(s.Name, "="); both { // as `peer status` writes them
		if s.Value != nil {
			return fmt.Errorf("one setting at a time: peer set %s %s", name, value)
		}
		s.Name, s.Value = name, &value
	}
	if err := renamed.Check([]string{"set", strings.ToLower(s.Name)}); err != nil {
		return err
	}
	if s.Value != nil && *s.Value == "" {
		return fmt.Errorf("no value for %s: an empty value, as from an unset variable, changes nothing", s.Name)
	}
	peer, err := admin(s.Flags, source)
	if err != nil {
		return err
	}
	if s.Value != nil {
		return peer.Set(ctx, s.Name, *s.Value, func(line string) { fmt.Fprintln(std.Out, line) })
	}
	settings, err := peer.Settings(ctx)
	if err != nil {
		return err
	}
	if s.Name != "" {
		if settings, err = oneSetting(settings, s.Name); err != nil {
			return err
		}
	}
	return printSettings(std.Out, settings)
}

// oneSetting finds a setting by its name.
func oneSetting(settings []adminapi.Setting, name string) ([]adminapi.Setting, error) {
	i := slices.IndexFunc(settings, func(s adminapi.Setting) bool { return strings.EqualFold(s.Name, name) })
	if i >= 0 {
		return settings[i : i+1], nil
	}
	return nil, setting.Unknown(name)
}

// widestValue shortens the DNS settings in the list of all settings. `peer set dns` prints them whole.
const widestValue = 45

func printSettings(out io.Writer, settings []adminapi.Setting) error {
	table := stdio.NewTable(out, "SETTING", "VALUE", "MEANING")
	for _, s := range settings {
		if s.Name == setting.DNS.Name && len(settings) > 1 && len(s.Value) > widestValue {
			s.Value = s.Value[:widestValue] + "…"
		}
		table.Row(s.Name, s.Value, s.Help)
	}
	return table.Print(out)
}
