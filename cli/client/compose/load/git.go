package load

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"shoal/internal/rules/delivery"
)

// Classify returns what Git says of files in a directory of a project. They need not exist. Outside a repository, and in one that ignores the
// whole project, they are unversioned.
//
// The error says that there is a repository, and why Git has not answered. The result is valid all the same: the files are then data. On a
// machine without Git, where that would stop every deletion for good, they are untracked.
func Classify(ctx context.Context, projectDir, dir string, names []string) (delivery.Inventory, error) {
	files := delivery.Inventory{}
	if len(names) == 0 {
		return files, nil
	}
	tracked, err := git(ctx, dir, nil, "ls-files", "-z", "--cached", "--recurse-submodules")
	class := delivery.Untracked
	switch {
	case err != nil && !hasRepository(dir), err == nil && len(tracked) == 0 && isIgnored(ctx, projectDir):
		class = delivery.Unversioned
		err = nil
	case err != nil && !errors.Is(err, exec.ErrNotFound):
		class = delivery.Data
	}
	var others []string
	for _, name := range names {
		if tracked[name] {
			files[name] = delivery.Entry{Class: delivery.Tracked}
		} else {
			files[name] = delivery.Entry{Class: class}
			others = append(others, "./"+name) // a leading colon would be a pathspec's
		}
	}
	if err != nil || class == delivery.Unversioned || len(others) == 0 {
		return files, err
	}
	ignored, err := git(ctx, dir, others, "check-ignore", "-z", "--stdin", "--no-index")
	if exit, exited := errors.AsType[*exec.ExitError](err); exited && exit.ExitCode() == 1 { // none is ignored
		return files, nil
	}
	for _, name := range others {
		if ignored[name] || err != nil {
			files[strings.TrimPrefix(name, "./")] = delivery.Entry{Class: delivery.Data}
		}
	}
	return files, err
}

// hasRepository reports whether there is a .git at or above a directory, before or after its links are resolved.
func hasRepository(dir string) bool {
	resolved, _ := filepath.EvalSymlinks(dir) // "" ends its loop at once
	for _, dir := range []string{dir, resolved} {
		for below := ""; dir != below; dir = filepath.Dir(dir) {
			if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil {
				return true
			}
			below = dir
		}
	}
	return false
}

func isIgnored(ctx context.Context, dir string) bool {
	_, err := git(ctx, dir, nil, "check-ignore", "--quiet", ".")
	return err == nil
}

// git passes names to a command, and returns those that it prints. Both are separated by NUL.
func git(ctx context.Context, dir string, input []string, args ...string) (map[string]bool, error) {
	command := exec.CommandContext(ctx, "git", append([]string{"-C", dir}, args...)...)
	command.Stdin = strings.NewReader(strings.Join(input, "\x00"))
	// A hook gets a GIT_DIR that is relative to another directory.
	command.Env = slices.DeleteFunc(os.Environ(), func(entry string) bool { return entry == "GIT_DIR=." || entry == "GIT_DIR=.git" })
	out, err := command.Output()
	if exit, exited := errors.AsType[*exec.ExitError](err); exited {
		cause, _, _ := strings.Cut(string(exit.Stderr), "\n")
		err = fmt.Errorf("%s (%w)", cause, err)
	}
	names := map[string]bool{}
	for name := range strings.FieldsFuncSeq(string(out), func(r rune) bool { return r == 0 }) {
		names[name] = true
	}
	return names, err
}
