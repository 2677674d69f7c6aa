package docs

import (
	"go/scanner"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"shoal/internal/testkit/doctest"
)

const maintaining = "docs/maintaining.md"

var codeSpan = regexp.MustCompile("`([^`]+)`")

// spansOfTable returns the code spans of each cell of each row, for all tables of docs/maintaining.md whose header begins with the prefix.
func spansOfTable(t *testing.T, header string) (rows [][][]string) {
	t.Helper()
	for block := range strings.SplitSeq(readFile(t, maintaining), "\n\n") {
		if !strings.HasPrefix(block, header) {
			continue
		}
		for _, line := range strings.Split(strings.TrimSpace(block), "\n")[2:] {
			var row [][]string
			for cell := range strings.SplitSeq(line, " | ") {
				var spans []string
				for _, span := range codeSpan.FindAllStringSubmatch(cell, -1) {
					spans = append(spans, span[1])
				}
				row = append(row, spans)
			}
			rows = append(rows, row)
		}
	}
	if len(rows) == 0 {
		t.Fatalf("%s has no table %q", maintaining, header)
	}
	return rows
}

func isProductCode(name string) bool {
	return path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go")
}

// literals returns the string literals of Go source, one in each line.
func literals(source string) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), []byte(source), nil, 0)
	var all strings.Builder
	for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
		if value, err := strconv.Unquote(text); kind == token.STRING && err == nil {
			all.WriteString(value + "\n")
		}
	}
	return all.String()
}

func TestInternalsAreListed(t *testing.T) {
	uses := regexp.MustCompile(`"unsafe"|\.FieldByName\(|\b(runtime\.Goexit|runtime\.Stack|debug\.Stack)\(`) // go:linkname needs unsafe
	var listed []string
	for _, row := range spansOfTable(t, "| place | assumes |") {
		listed = append(listed, row[0]...)
	}
	for file, text := range doctest.Sources(t, repository, isProductCode) {
		if slices.Contains(listed, file) || slices.Contains(listed, path.Dir(file)) {
			continue
		}
		if found := uses.FindString(text); found != "" {
			t.Errorf("%s has %s, but no row in %s", file, found, maintaining)
		}
	}
}

func TestMatchedMessagesExist(t *testing.T) {
	rows := spansOfTable(t, "| file | package | texts |")
	args := []string{"list", "-find", "-f", "{{.ImportPath}} {{.Dir}}"}
	for _, row := range rows {
		args = append(args, row[1]...)
	}
	list := exec.CommandContext(t.Context(), "go", args...)
	list.Env = append(os.Environ(), "GOOS=linux")
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	library := map[string]string{} // the literals of each package
	for line := range strings.Lines(string(out)) {
		name, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, entry := range entries {
			if isProductCode(entry.Name()) {
				source, err := os.ReadFile(filepath.Join(dir, entry.Name()))
				if err != nil {
					t.Fatal(err)
				}
				library[name] += literals(string(source))
			}
		}
	}
	for _, row := range rows {
		files, packages, texts := row[0], row[1], row[2]
		for _, text := range texts {
			if !slices.ContainsFunc(packages, func(name string) bool { return strings.Contains(library[name], text) }) {
				t.Errorf("%s looks for %q, which is no longer in %s", files, text, packages)
			}
			for _, file := range files {
				if !strings.Contains(literals(readFile(t, file)), text) {
					t.Errorf("%s no longer looks for %q: correct %s", file, text, maintaining)
				}
			}
		}
	}
}

func TestKubernetesVersionIsNamedEverywhere(t *testing.T) {
	modules := readFile(t, "go.mod")
	required := regexp.MustCompile(`\sk8s\.io/kubernetes v1\.(\d+)\.(\d+)`).FindStringSubmatch(modules)
	if required == nil {
		t.Fatal("go.mod does not require Kubernetes")
	}
	minor, patch := required[1], required[2]
	for _, directive := range regexp.MustCompile(`(k8s\.io/\S+) => (.*)`).FindAllStringSubmatch(modules, -1) {
		if want := directive[1] + " v0." + minor + "." + patch; directive[2] != want {
			t.Errorf("go.mod replaces %s with %s, want %s", directive[1], directive[2], want)
		}
	}

	// The forms are v1.37, v1.37.3, kube-probe/1.37, and 1.37.0 for any patch version.
	version := regexp.MustCompile(`(?m)(?:\bv|kube-\w+/|^)1\.(\d\d+)(?:\.(\d+))?`)
	isCurrent := func(found []string) bool {
		return found[1] == minor && (found[2] == "" || found[2] == patch || found[0] == "1."+minor+".0")
	}
	var listed []string
	for _, row := range spansOfTable(t, "| file | names the version as |") {
		listed = append(listed, row[0]...)
	}
	for _, file := range listed {
		text := readFile(t, file)
		if isProductCode(file) {
			text = literals(text)
		}
		found := version.FindAllStringSubmatch(text, -1)
		outdated := slices.ContainsFunc(found, func(one []string) bool { return !isCurrent(one) })
		if !slices.ContainsFunc(found, isCurrent) || outdated && isProductCode(file) { // a page may also name the benchmarks' reference
			t.Errorf("%s names %q, but go.mod has v1.%s.%s", file, version.FindAllString(text, -1), minor, patch)
		}
	}
	for file, text := range doctest.Sources(t, repository, isProductCode) {
		if strings.Contains(text, "1."+minor) && !slices.Contains(listed, file) &&
			slices.ContainsFunc(version.FindAllStringSubmatch(literals(text), -1), isCurrent) {
			t.Errorf("%s names the Kubernetes version, but has no row in %s", file, maintaining)
		}
	}
}

func TestLastReleaseIsNamedEverywhere(t *testing.T) {
	releases := tables(t, "docs/formats.md")["Releases"]
	last := releases[len(releases)-2] // the final row is this source tree
	version := last[0]
	commit := strings.TrimSuffix(last[1], " |") // before an empty cell
	constant := "release" + strings.ReplaceAll(version, ".", "")
	for file, pattern := range map[string]string{
		"CHANGELOG.md":                      `\n## ` + regexp.QuoteMeta(version) + `\n+Commit ` + commit,
		"e2e/upgrade_old_versions_test.go":  `(?s)` + constant + ` += "` + commit + `.*lastRelease += ` + constant + `\n`,
		"e2e/machines/install.go":           `const release = "` + commit,
		"hack/test/record-corpus.sh":        `\[` + regexp.QuoteMeta(version) + `\]=` + commit,
		"cli/client/compose/corpus_test.go": `"` + regexp.QuoteMeta(version) + `/edit"\}`,
	} {
		if !regexp.MustCompile(pattern).MatchString(readFile(t, file)) {
			t.Errorf("%s does not name %s as the last release, %s", file, commit, version)
		}
	}
}
