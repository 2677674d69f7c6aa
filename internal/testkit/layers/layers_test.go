package layers

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "shoal/"

// place is where a package stands.
type place struct {
	part string
	line int
}

// layout is the list, read.
type layout struct {
	places map[string]place
	below  map[string][]string        // the parts that a part may import
	only   map[string]map[string]bool // by a package from elsewhere: whose imports may lead to it
}

func read(t *testing.T) layout {
	t.Helper()
	text, err := os.ReadFile("layers.txt")
	if err != nil {
		t.Fatal(err)
	}
	h := layout{places: map[string]place{}, below: map[string][]string{}, only: map[string]map[string]bool{}}
	var part, kept string
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(strings.Trim(strings.TrimSpace(line), "[]{}"))
		switch {
		case len(fields) == 0:
		case line[0] == '[':
			part, kept = strings.TrimSuffix(fields[0], ":"), ""
			h.below[part] = fields[1:]
		case line[0] == '{':
			kept = fields[0]
			h.only[kept] = map[string]bool{}
		default:
			for _, name := range fields {
				_, twice := h.places[name]
				switch {
				case kept != "":
					h.only[kept][name] = true
				case twice:
					t.Errorf("line %d: %s has a place already", i+1, name)
				default:
					h.places[name] = place{part: part, line: i}
				}
			}
		}
	}
	return h
}

// imports are those of a package, and those of its tests.
type imports struct{ code, tests []string }

// list asks the go command for the imports of all packages, and of all that they lead to.
func list(t *testing.T) map[string]imports {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-e", "-deps",
		"-f", "{{.ImportPath}}|{{join .Imports \" \"}}|{{join .TestImports \" \"}} {{join .XTestImports \" \"}}", module+"...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	found := map[string]imports{}
	for line := range strings.Lines(string(out)) {
		parts := strings.Split(strings.TrimSpace(line), "|")
		found[parts[0]] = imports{code: strings.Fields(parts[1]), tests: strings.Fields(parts[2])}
	}
	return found
}

// TestImportsRunDownward: every package has a place, and imports only what stands below it.
func TestImportsRunDownward(t *testing.T) {
	h, all := read(t), list(t)
	for path, found := range all {
		name, ours := strings.CutPrefix(path, module)
		if !ours {
			continue
		}
		if _, known := h.places[name]; !known {
			t.Errorf("%s has no place in layers.txt", name)
			continue
		}
		for _, other := range found.code {
			if why := h.refuses(name, other, false); why != "" {
				t.Errorf("%s imports %s: %s", name, other, why)
			}
		}
		for _, other := range found.tests {
			if why := h.refuses(name, other, true); why != "" {
				t.Errorf("tests of %s import %s: %s", name, other, why)
			}
		}
	}
}

// refuses says why a package may not import another; "" if it may. Tests may look at every layer of their part.
func (h layout) refuses(name, path string, test bool) string {
	other, ours := strings.CutPrefix(path, module)
	if !ours || other == name {
		return ""
	}
	from, to := h.places[name], h.places[other]
	switch {
	case to.part != from.part && !slices.Contains(h.below[from.part], to.part):
		return fmt.Sprintf("%s may not import %s", from.part, to.part)
	case to.part != from.part || test || from.line < to.line:
		return ""
	case from.line == to.line:
		return "they are in the same layer"
	}
	return "it is in a higher layer"
}

// TestWhoReachesWhat: some packages from elsewhere are large, or belong to one place. No way of imports leads to them from anywhere else, nor from
// tests.
func TestWhoReachesWhat(t *testing.T) {
	h, all := read(t), list(t)
	for target, allowed := range h.only {
		if _, there := all[target]; !there {
			t.Errorf("nothing reaches %s any more: layers.txt need not keep it apart", target)
		}
		leads := map[string]string{target: ""} // package → the next one on its way
		var reaches func(path string) bool
		seen := map[string]bool{}
		reaches = func(path string) bool {
			if _, known := leads[path]; known || seen[path] {
				return known
			}
			seen[path] = true
			for _, next := range all[path].code {
				if reaches(next) {
					leads[path] = next
					return true
				}
			}
			return false
		}
		for path, found := range all {
			name, ours := strings.CutPrefix(path, module)
			if !ours || allowed[name] {
				continue
			}
			if reaches(path) {
				t.Errorf("%s leads to %s: %s", name, target, way(leads, path))
				continue
			}
			for _, next := range found.tests {
				if reaches(next) && !allowed[name+"_test"] {
					t.Errorf("a test of %s leads to %s: %s", name, target, way(leads, next))
					break
				}
			}
		}
	}
}

func way(leads map[string]string, from string) string {
	var names []string
	for at := from; at != ""; at = leads[at] {
		names = append(names, strings.TrimPrefix(at, module))
	}
	return strings.Join(names, " → ")
}
