package filesync

import (
	"cmp"
	"context"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
)

// spare keeps the merge from deleting what the step does not name: it puts those entries into want, as if the source still had them. A
// directory is deleted only with a file, because Git has no empty directories.
//
// It returns the files that stay against what the plan said, or of which the plan could not know. The former get markKept.
func (d *application) spare(ctx context.Context, base, want tree, marks marks) (kept []string, err error) {
	if d.step.Order == 0 && !d.step.Initial {
		return nil, nil
	}
	isNew, written := d.isNew(), false
	if isNew && len(d.step.DeleteUnlessWritten) > 0 {
		if written, err = d.isWritten(ctx); err != nil {
			return nil, err
		}
	}
	emptied := map[string]bool{}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(base))) { // children first
		relative, isFile := d.relative(name), base[name].Kind != directory
		unlessWritten := isNew && isFile && d.step.DeleteUnlessWritten.Cover(relative)
		named := isNew && isFile && d.step.Delete.Cover(relative)
		predates := d.record.created[name] > 0 && d.record.created[name] <= d.step.RevertTo // the reverted releases found it there
		switch {
		case want[name].Kind != "":
			if marks[name] == markKept && d.source != nil {
				delete(marks, name)
			}
		case marks[name] == markKept:
			want[name] = base[name]
		case emptied[name], (named || unlessWritten && !written) && !predates:
			emptied[path.Dir(name)] = true
		case named, unlessWritten:
			kept = append(kept, relative)
			marks[name] = cmp.Or(marks[name], markKept)
			want[name] = base[name]
		default:
			if isNew && isFile && d.record.orderAt(name) == 0 {
				kept = append(kept, relative)
			}
			want[name] = base[name]
		}
	}
	slices.Sort(kept)
	return kept, nil
}

// isWritten reports whether a container has created or changed a file below the rule's path. It stops at the first such file, so it reads no more
// than was delivered. An empty file may be the mount point of another volume.
func (d *application) isWritten(ctx context.Context) (written bool, err error) {
	err = fs.WalkDir(d.volume.FS(), d.rule.Path, func(name string, found fs.DirEntry, err error) error {
		if err == nil && !found.IsDir() {
			var info fs.FileInfo
			var is entry
			was := d.record.base[name]
			if info, err = found.Info(); err == nil {
				is, err = describe(d.volume, name, info, func(size int64) bool { return size == was.Size && was.Kind == file })
			}
			written = (is.content != was.content || d.record.marks[name] == markWritten) && (is.Size > 0 || was.Kind != "")
		}
		// What cannot be read was deleted meanwhile, or has a name that no source has.
		if written = written || err != nil && strings.HasPrefix(name, d.rule.Path+"/"); written {
			return fs.SkipAll
		}
		return ctx.Err()
	})
	return written, err
}
