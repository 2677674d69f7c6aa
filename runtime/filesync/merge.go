// Package filesync delivers the changes of a source tree to a volume, and keeps what containers have written there. It gives the writable bind
// mounts of a Compose project their files.
//
// It is a three-way merge by file. The base is the source as it was last delivered, and is recorded in the volume. A file that only the source
// changed is delivered; one that both changed stays as it is, and is reported. Every step can be repeated after a crash.
//
// Only what a delivery wrote is ever overwritten or deleted. A file that the volume had before the source is marked as the containers'. What a
// delivery displaces stays in the volume for a while, outside the containers' mounts.
//
// The record also has the order of the last delivery to each path. An older pod changes nothing, and only the first pod of a delivery deletes the
// files that its step names.
//
// The caller is root, and containers may be using the volume. No path is therefore resolved outside the volume or the source.
package filesync

import (
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"shoal/internal/rules/delivery"
)

// kind is the type of an entry. The zero value is an entry that does not exist.
type kind string

const (
	file      kind = "file"
	directory kind = "directory"
	link      kind = "link"
	// special is any other type, and any entry below something that is no directory.
	special kind = "special"
)

// content identifies what an entry holds.
type content struct {
	Kind kind  `json:"kind"`
	Size int64 `json:"size,omitempty"`
	// Sum is the SHA-256 of a file, or the target of a link.
	Sum string `json:"sum,omitempty"`
}

type owner struct {
	UID uint32 `json:"uid"`
	GID uint32 `json:"gid"`
}

type entry struct {
	content
	owner
	Mode fs.FileMode `json:"mode"`
}

// tree has entries by their slash-separated path in the volume.
type tree map[string]entry

// plan is the result of a merge.
type plan struct {
	// remove lists children before their parents. A directory is removed only if it is empty.
	remove []string
	// write has the entries to create or replace, and adjust those that only get another owner or mode.
	write, adjust tree
	conflicts     []string
	// base and marks are those of the next merge.
	base  tree
	marks marks
}

// changes returns the paths that the plan changes, sorted.
func (p plan) changes() []string {
	return slices.Sorted(slices.Values(slices.Concat(p.remove, slices.Collect(maps.Keys(p.write)), slices.Collect(maps.Keys(p.adjust)))))
}

// displaces returns the files and links that the plan overwrites or deletes.
func (p plan) displaces(have tree) []string {
	return slices.DeleteFunc(p.changes(), func(name string) bool {
		return p.adjust[name].Kind != "" || have[name].Kind == "" || have[name].Kind == directory
	})
}

// sqliteSuffixes name the files that SQLite keeps beside a database.
var sqliteSuffixes = []string{"-wal", "-shm", "-journal"}

// units maps each path to what must be delivered whole: the files of two states of a database must never be mixed.
func units(names []string) map[string]string {
	databases := map[string]bool{}
	for _, name := range names {
		if delivery.MarksDatabase(path.Base(name)) {
			databases[path.Dir(name)] = true
		}
	}
	all := map[string]string{}
	for _, name := range names {
		unit := name
		for _, suffix := range sqliteSuffixes {
			unit = strings.TrimSuffix(unit, suffix)
		}
		for dir := name; dir != "."; dir = path.Dir(dir) {
			if databases[dir] {
				unit = dir
			}
		}
		all[name] = unit
	}
	return all
}

// merge decides what to do with a volume that has have, got base at the last delivery, and is now offered want. It is pure.
func merge(base, want, have tree, known marks) plan {
	all := tree{}
	for _, t := range []tree{base, want, have} {
		maps.Copy(all, t)
	}
	names := slices.Sorted(maps.Keys(all))
	p := plan{write: tree{}, adjust: tree{}, base: maps.Clone(want), marks: known.observe(base, want, have)}
	unit, written := units(names), map[string]bool{}
	for _, name := range names {
		is := have[name].content
		// Without any record, a database that matches the source as far as it goes is completed.
		marked := p.marks[name] == markWritten && is.Kind != "" && len(base) > 0
		if marked || is != base[name].content && is != want[name].content {
			written[unit[name]] = true
		}
	}
	occupied := map[string]bool{} // the directories in which something stays
	for name := range have {
		stays := want[name].Kind != "" || written[unit[name]]
		for dir := path.Dir(name); stays && !occupied[dir]; dir = path.Dir(dir) {
			occupied[dir] = true
		}
	}
	for _, name := range names {
		was, wanted, is := base[name], want[name], have[name]
		// A file that a container deleted is no loss to deliver again, unless it is part of a database.
		mayRestore := is.Kind == "" && unit[name] == name
		switch {
		case wanted.content == is.content || wanted.content == was.content:
			if next := adjusted(was, wanted, is); is.Kind == wanted.Kind && next != is {
				p.adjust[name] = next
			}
		case written[unit[name]] && !mayRestore, is.Kind == directory && wanted.Kind != "" && occupied[name]:
			if wanted.Kind == "" && unit[name] == name { // the file is now the container's alone
				continue
			}
			p.conflicts = append(p.conflicts, unit[name])
			delete(p.base, name)
			if was.Kind != "" {
				p.base[name] = was
			}
		case wanted.Kind == "":
			p.remove = append(p.remove, name)
		case is.Kind == wanted.Kind:
			next := adjusted(was, wanted, is)
			next.content = wanted.content
			p.write[name] = next
		default:
			p.write[name] = wanted
		}
	}
	maps.DeleteFunc(p.marks, func(name string, _ mark) bool { return p.write[name].Kind != "" })
	slices.Reverse(p.remove)
	slices.Sort(p.conflicts)
	p.conflicts = slices.Compact(p.conflicts)
	return p
}

// adjusted gives an entry the source's owner and mode, each unless a container has changed it.
func adjusted(was, wanted, is entry) entry {
	if was.Kind == "" {
		return is
	}
	if is.owner == was.owner {
		is.owner = wanted.owner
	}
	if is.Mode == was.Mode {
		is.Mode = wanted.Mode
	}
	return is
}

func within(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }
