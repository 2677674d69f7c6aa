package main

import (
	"fmt"
	"os/exec"
	"strings"
)

// git returns the output of a git command, or "" if the command fails.
func git(args ...string) string {
	out, err := exec.Command("git", args...).Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}

// commitOf returns the hash of a revision, or "" if this clone lacks it.
func commitOf(revision string) string {
	return git("rev-parse", "--quiet", "--verify", revision+"^{commit}")
}

// branchBase is where this branch left origin's main, or the previous commit on main itself.
func branchBase() string {
	if base := git("merge-base", "HEAD", "origin/main"); base != "" && base != commitOf("HEAD") {
		return base
	}
	return "HEAD~1"
}

// changedFiles returns the files in which the work tree differs from a commit. A renamed file has both its names. Without a commit, all files
// count as changed.
func changedFiles(commit string) ([]string, error) {
	tracked := []string{"diff", "-z", "--name-only", "--no-renames", commit, "--"}
	if commit == "" {
		tracked = []string{"ls-files", "-z"}
	}
	var files []string
	for _, args := range [][]string{tracked, {"ls-files", "-z", "--others", "--exclude-standard"}} {
		out, err := exec.Command("git", args...).Output()
		if err != nil {
			return nil, fmt.Errorf("git %s: %w", strings.Join(args, " "), err)
		}
		files = append(files, strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 })...)
	}
	return files, nil
}
