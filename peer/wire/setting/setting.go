// Package setting is the table of the cluster's settings (table.go). An entry has a setting's name, help, syntax, default and location in the
// meta shard. `peer set`, shell completion and the manual follow from the table, and other code reads a setting through its entry:
//
//	after, err := setting.EvictAfter.Get(ctx, records)
//
// The client imports this package, so checks and effects that need a running peer are in peer/admin/configure.
package setting

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"shoal/internal/rules/protocol"
	"shoal/internal/spelling"
)

// Keywords that settings accept instead of a value.
const (
	Off  = "off"  // no value
	Auto = "auto" // the peer chooses the value
)

// Setting is an entry of the table.
type Setting struct {
	Name string
	// Needs is the level of the release that introduced the setting, or 0 once every supported peer knows it. `peer set` names the peers below it.
	Needs protocol.Level
	Help  string
	// Default is what `peer set` prints on a new cluster.
	Default string
	// Stored is nil for a custom setting.
	Stored Text
}

// Text reads and writes a setting in the form that users type.
type Text interface {
	GetText(ctx context.Context, store Store) (string, error)
	SetText(ctx context.Context, store Store, text string) error
}

// table is filled as the variables of table.go are initialized.
var table []*Setting

// custom adds a setting that a handler in peer/admin/configure reads and writes, because the setting lives in API objects, or because its
// validation needs the cluster.
func custom(s Setting) *Setting {
	s.Default = cmp.Or(s.Default, Off)
	table = append(table, &s)
	return &s
}

// stored adds a setting that needs no code besides its entry.
func stored[T any](s Setting, syntax syntax[T], location location[T]) *Value[T] {
	v := &Value[T]{Setting: &s, syntax: syntax, location: location}
	s.Default = v.Format(location.initial)
	s.Stored = v
	table = append(table, &s)
	return v
}

// Value is a setting of type T in a record of the meta shard.
type Value[T any] struct {
	*Setting
	syntax   syntax[T]
	location location[T]
}

// Parse validates what a user typed. The error names the setting.
func (v *Value[T]) Parse(text string) (T, error) { return v.syntax.parse(v.Name, text) }

// Format returns a value as `peer set` prints it.
func (v *Value[T]) Format(value T) string { return cmp.Or(v.syntax.format(value), Off) }

// Key is the key of the setting's record.
func (v *Value[T]) Key() string { return v.location.key }

// Get reads the setting from this peer's replica. With an error it returns the default.
func (v *Value[T]) Get(ctx context.Context, store Store) (T, error) {
	return v.location.get(ctx, store)
}

// Set stores a value without validating it.
func (v *Value[T]) Set(ctx context.Context, store Store, value T) error {
	return v.location.set(ctx, store, value)
}

// Follow calls changed at the start and whenever the setting may have changed, until ctx is canceled.
func (v *Value[T]) Follow(ctx context.Context, store Store, changed func()) {
	store.FollowRecord(ctx, v.Key(), changed)
}

// GetText implements Text.
func (v *Value[T]) GetText(ctx context.Context, store Store) (string, error) {
	value, err := v.Get(ctx, store)
	return v.Format(value), err
}

// SetText implements Text.
func (v *Value[T]) SetText(ctx context.Context, store Store, text string) error {
	value, err := v.Parse(text)
	if err != nil {
		return err
	}
	return v.Set(ctx, store, value)
}

// All returns the table.
func All() []*Setting { return slices.Clone(table) }

// Names returns the names of all settings.
func Names() (names []string) {
	for _, s := range table {
		names = append(names, s.Name)
	}
	return names
}

// Find returns the setting with a name, in any case, or nil.
func Find(name string) *Setting {
	for _, s := range table {
		if strings.EqualFold(name, s.Name) {
			return s
		}
	}
	return nil
}

// Unknown returns the error for a name that no setting has.
func Unknown(name string) error {
	if meant := spelling.Nearest(name, Names()); meant != "" {
		return fmt.Errorf("there is no setting %q; did you mean %q?", name, meant)
	}
	return fmt.Errorf("there is no setting %q: `peer set` lists them", name)
}
