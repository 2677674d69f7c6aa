package client

import (
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// A flag gets a second name through kong's `aliases` tag. A renamed flag gets none, but an entry in package renamed.

// IsLongName reports whether word is --NAME for the flag's name or one of its aliases.
func IsLongName(flag *kong.Flag, word string) bool {
	name, long := strings.CutPrefix(word, "--")
	return long && (name == flag.Name || slices.Contains(flag.Aliases, name))
}

// describeAliases adds the aliases of flags to their help, because kong does not print them.
func describeAliases(node *kong.Node) {
	for _, flag := range node.Flags {
		for _, alias := range flag.Aliases {
			flag.Help += " Alias: --" + alias + "."
		}
	}
	for _, child := range node.Children {
		describeAliases(child)
	}
}
