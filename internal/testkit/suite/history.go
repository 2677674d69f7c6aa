package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// historyFile has a line "TEST UNIX-TIME" for each pass on this machine. It only orders tests, so a missing or damaged file is no error.
type historyFile string

func (h historyFile) add(t test) error {
	return appendLine(string(h), fmt.Sprint(t, " ", time.Now().Unix()))
}

// read returns the Unix time of each test's last pass.
func (h historyFile) read() map[string]int64 {
	passes := map[string]int64{}
	text, _ := os.ReadFile(string(h))
	for _, fields := range rows(string(text)) {
		passes[fields[0]], _ = strconv.ParseInt(fields[len(fields)-1], 10, 64)
	}
	return passes
}

// byWait orders a rotation: first the tests that have never passed on this machine, then those whose last pass is oldest.
func byWait(tests []test, passes map[string]int64) []test {
	oldest := func(a, b test) int { return cmp.Compare(passes[a.String()], passes[b.String()]) }
	return gatherAloneNearby(slices.SortedStableFunc(slices.Values(tests), oldest))
}

// rows returns the fields of each line that is neither empty nor a comment.
func rows(text string) (all [][]string) {
	for line := range strings.Lines(text) {
		if fields := strings.Fields(line); len(fields) > 0 && !strings.HasPrefix(fields[0], "#") {
			all = append(all, fields)
		}
	}
	return all
}

func appendLine(path, line string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, line)
	return errors.Join(err, file.Close())
}
