package up

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal/cli/client/stdio"
	"shoal/internal/rules/delivery"
	"shoal/internal/warning"
)

// checkDeliveredWriters deals with the containers that may write to a directory which the release delivers. That is usually code, which a
// developer also runs locally. Only a database needs all its files from one instant.
func (m *moveIn) checkDeliveredWriters(out io.Writer) error {
	for _, t := range m.transfers {
		for _, engine := range m.engines {
			writers := engine.Writers(t.data, m.files.Name, m.files.WorkingDir, engine)
			if !t.Delivered || len(writers) == 0 {
				continue
			}
			text := stdio.Plain(fmt.Sprintf("%s is copied while %s may write to it in %s", t.Name, strings.Join(writers, ", "), engine.Command))
			if file := m.findDatabase(t); file != "" {
				return fmt.Errorf("%s, so the copy of the database with %s would be inconsistent: stop that container, or pass --copy-data=none to "+
					"deliver the files as they are; nothing was changed", text, stdio.Plain(file))
			}
			warning.Surprise.Printf(out, "%s; what that writes from now on stays on this machine", text)
		}
	}
	return nil
}

// findDatabase returns a file of a database in a delivered directory, or "".
func (m *moveIn) findDatabase(t transfer) (found string) {
	local := m.files.Paths[t.Path]
	_ = fs.WalkDir(os.DirFS(t.Path), ".", func(name string, entry fs.DirEntry, err error) error { // the upload reports what cannot be read
		file := filepath.Join(t.Path, name)
		switch {
		case err != nil || name == ".":
		case entry.IsDir() && (local.Omits(name) || slices.ContainsFunc(m.transfers, func(other transfer) bool { return other.Path == file })):
			return fs.SkipDir
		case entry.Type().IsRegular() && !local.Omits(name) && (delivery.MarksDatabase(entry.Name()) || isSQLite(file)):
			found = name
			return fs.SkipAll
		}
		return nil
	})
	return found
}

func isSQLite(name string) bool {
	const header = "SQLite format 3\x00"
	file, err := os.Open(name)
	if err != nil {
		return false
	}
	defer file.Close()
	start, _ := io.ReadAll(io.LimitReader(file, int64(len(header)))) // a short read does not match
	return string(start) == header
}
