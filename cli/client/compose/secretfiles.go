package compose

import (
	"bytes"
	"slices"
	"strings"

	"shoal/internal/warning"
)

// SecretFile is a local file outside version control that a service has both in a stage and in its parent. A pipeline may have generated the
// file for the stage, but only its user can say so.
type SecretFile struct {
	Override
	// Service is the name in the Compose file, and Key is the service's key that names the file.
	Service, Key string
	// Name is as in Path.
	Name string
	// Content is nil for an env file, for a directory and for a large file.
	Content []byte
	// Variables are those of an env file, and Inherited names the ones that nothing overrides.
	Variables map[string]string
	Inherited []string
	// Harmless is set for an env file if none of Inherited seems to be a secret.
	Harmless bool
	// Proofs are sets of variables. The file is the parent's if the parent has the values of one set.
	Proofs [][]string
}

// SecretData is the data of the Secrets of a release.
type SecretData []map[string][]byte

func (all SecretData) hasContent(content []byte) bool {
	for _, data := range all {
		for _, value := range data {
			if len(value) > 0 && bytes.Equal(value, content) {
				return true
			}
		}
	}
	return false
}

func (all SecretData) hasVariables(values map[string]string, names []string) bool {
	for _, name := range names {
		if !slices.ContainsFunc(all, func(data map[string][]byte) bool { return string(data[name]) == values[name] }) {
			return false
		}
	}
	return len(names) > 0
}

// checkSecretFile compares a file only with Secrets that the user has read. A comparison by the cluster would let a credential test guesses.
func (c *converter) checkSecretFile(file SecretFile) {
	p, s := c.Parent, c.byName[file.Service]
	if s == nil {
		return
	}
	found := inherited{Override: file.Override, key: s.key(file.Key), what: "the file " + file.Name, risk: RiskSharedResource}
	if len(file.Inherited) > 0 {
		found.what += " (" + strings.Join(file.Inherited, ", ") + ")"
	}
	isParents := p.Secrets.hasContent(file.Content) ||
		slices.ContainsFunc(file.Proofs, func(names []string) bool { return p.Secrets.hasVariables(file.Variables, names) })
	switch {
	case isParents:
		c.reportInherited(found, "would share "+found.what+" with project "+p.Name)
	case !file.Harmless:
		c.reportInherited(found, "would get "+found.what+", which Git does not track, and which may have the secrets of project "+p.Name)
	}
}

// withholdMoves keeps --copy-data from copying a directory as a whole if the stage must not get all of its files.
func (c *converter) withholdMoves() {
	c.result.Moves = slices.DeleteFunc(c.result.Moves, func(move Move) bool {
		withheld := c.Project.Paths[move.Path].Withheld
		if len(withheld) > 0 && !move.Delivered && c.MayCopyData {
			c.warn(warning.Surprise, "volumes", "the claim %s starts without the data of %s, which has files of project %s: %s", move.Claim,
				move.Name, c.Parent.Name, strings.Join(withheld, ", "))
		}
		return len(withheld) > 0
	})
}
