package filesync

import "maps"

// mark is what the record knows of a name beyond the source's content.
type mark string

const (
	// markWritten says that a container created, changed or deleted the file, and that the source has followed, as after an export.
	markWritten mark = "written"
	// markKept says that the file has left the source, and was kept as data. No step deletes it until the source has had it again.
	markKept mark = "kept"
)

// marks are by path in the volume.
type marks map[string]mark

// observe returns the marks with the changes that the volume has made before the source. No delivery wrote those, so none may revert them.
func (m marks) observe(base, want, have tree) marks {
	next := maps.Clone(m)
	for _, t := range []tree{base, want} {
		for name, e := range t {
			was, wanted, is := base[name].content, want[name].content, have[name].content
			if e.Kind != directory && is != was && (is == wanted || wanted.Kind == "") {
				next[name] = markWritten
			}
		}
	}
	return next
}

// exempt takes the containers' files out of a rollback: for those, the source seems unchanged.
func (m marks) exempt(base, want tree) {
	for name := range want {
		if m[name] != markWritten {
			continue
		}
		if was, recorded := base[name]; recorded {
			want[name] = was
		} else {
			delete(want, name)
		}
	}
}
