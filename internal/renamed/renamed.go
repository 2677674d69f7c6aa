// Package renamed is the table of deleted commands, flags and settings, each with its successor. A deleted name does not work: the table only
// lets an error say what to type instead.
package renamed

import (
	"fmt"
	"slices"
	"strings"
)

// Name is a deleted name. Both fields are command lines without the word peer. A word in capitals stands for any argument.
type Name struct{ Former, Successor string }

// table has a flag before its command, because the first match counts.
var table = []Name{
	{"backups make", "backup create"},
	{"backups create", "backup create"},
	{"backups key", "backup key"},
	{"backups", "backup list"},
	{"reboot", "node reboot"},
	{"restore --check", "backup check"},
	{"restore --name", "backup restore-cluster --this-host --node-name"},
	{"restore", "backup restore-cluster --this-host"},
	{"volume backups", "backup list-volumes"},
	{"volume restore", "backup restore-volume"},
	{"setup --remove", "node remove"},
	{"setup --replace", "node replace"},
	{"setup --restore", "backup restore-cluster"},
	{"alerts --grafana", "alerts dashboard"},
	{"set-trust NAME trusted", "set-trust NAME full"},

	{"leave --lose-data", "leave --allow data-loss"},
	{"uninstall --lose-data", "uninstall --allow data-loss"},
	{"node reboot --allow-outage", "node reboot --allow outage"},
	{"node remove --allow-outage", "node remove --allow outage"},
	{"node replace --allow-outage", "node replace --allow outage"},
	{"node reboot --ignore-inhibitors", "node reboot --allow ignore-inhibitors"},
	{"backup restore-volume --allow-inconsistent", "backup restore-volume --allow inconsistent"},

	{"join --folder", "join --auto-deploy-dir"},
	{"join --history-age", "join --watch-history-age"},
	{"join --history-bytes", "join --watch-history-bytes"},
	{"bench --folder", "bench --work-dir"},
	{"lab --folder", "lab --work-dir"},
	{"sim run --folder", "sim run --output-dir"},
	{"sim soak --folder", "sim soak --output-dir"},

	{"set away-limit", "set restart-grace-period"},
	{"set backup-keep", "set backup-retention"},
	{"set past-age", "set history-retention"},
	{"set past-size", "set history-max-size"},
}

// All returns the table.
func All() []Name { return slices.Clone(table) }

// Check returns an error that names the successor, if a command line has a deleted name. It does not know which words are values, so it is for a
// line that is invalid anyway.
func Check(args []string) error {
	for _, name := range table {
		if name.isIn(args) {
			return fmt.Errorf("`peer %s` no longer exists: use `peer %s`", name.Former, name.Successor)
		}
	}
	return nil
}

// isIn reports whether a command line begins with the name's command, and has its flag or argument anywhere before "--".
func (n Name) isIn(args []string) bool {
	if end := slices.Index(args, "--"); end >= 0 {
		args = args[:end]
	}
	words := strings.Fields(n.Former)
	last := words[len(words)-1]
	for i, word := range words {
		switch {
		case strings.HasPrefix(word, "--") || word == strings.ToUpper(word):
			return slices.ContainsFunc(args[i:], func(arg string) bool { return arg == last || strings.HasPrefix(arg, last+"=") })
		case i == len(args) || args[i] != word:
			return false
		}
	}
	return true
}

// Successor returns the successor of a Name.Former, or "".
func Successor(former string) string {
	for _, name := range table {
		if name.Former == former {
			return name.Successor
		}
	}
	return ""
}

// Setting returns today's name of a renamed setting. It returns other names unchanged.
func Setting(name string) string { return after("set ", name) }

// ConfigKey returns today's name of a renamed key of peer.yaml, whose keys are the flags of `peer join`. It returns other keys unchanged.
func ConfigKey(key string) string { return after("join --", key) }

// after looks up the word that follows a prefix.
func after(prefix, word string) string {
	if successor := Successor(prefix + word); successor != "" {
		return strings.TrimPrefix(successor, prefix)
	}
	return word
}
