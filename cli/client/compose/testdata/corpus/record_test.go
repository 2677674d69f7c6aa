package compose_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal/cli/client/compose"
)

// TestRecord replaces the results of the converter of $RELEASE in the files in $CORPUS. hack/test/record-corpus.sh runs it.
//
// A line has the conversions that gave an object, a space, and the object.
func TestRecord(t *testing.T) {
	dir := os.Getenv("CORPUS")
	for _, project := range readCorpus(t, dir) {
		file := filepath.Join(dir, project.name+".txt")
		earlier, err := os.ReadFile(file)
		if err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		lines := without(os.Getenv("RELEASE"), string(earlier))
		for _, role := range []string{"admin", "edit"} {
			conversion := os.Getenv("RELEASE") + "/" + role
			if project.DeployedBy != nil && !slices.Contains(*project.DeployedBy, conversion) {
				continue
			}
			result := compose.Convert(project.input(t, role))
			if err := result.Err(); err != nil {
				t.Errorf("%s, by %s: %v", project.name, conversion, err)
			}
			for _, object := range result.Objects {
				data, err := object.Manifest()
				if err != nil {
					t.Fatal(err)
				}
				rest := " " + string(data) + "\n"
				if i := slices.IndexFunc(lines, func(line string) bool { return strings.HasSuffix(line, rest) }); i >= 0 {
					lines[i] = strings.TrimSuffix(lines[i], rest) + "," + conversion + rest
				} else {
					lines = append(lines, conversion+rest)
				}
			}
		}
		if err := os.WriteFile(file, []byte(strings.Join(lines, "")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// without returns the lines of a file without the conversions of a release.
func without(release, text string) (lines []string) {
	for line := range strings.Lines(text) {
		list, object, _ := strings.Cut(line, " ")
		others := slices.DeleteFunc(strings.Split(list, ","), func(conversion string) bool { return strings.HasPrefix(conversion, release+"/") })
		if len(others) > 0 {
			lines = append(lines, strings.Join(others, ",")+" "+object)
		}
	}
	return lines
}
