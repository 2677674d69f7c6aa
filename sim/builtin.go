package sim

import (
	"embed"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"shoal/internal/spelling"
	"shoal/internal/textfile"
)

//go:embed scenarios/*.txt
var scenarios embed.FS

// Builtin returns the sorted names of the embedded scenarios.
func Builtin() []string {
	entries, err := scenarios.ReadDir("scenarios")
	if err != nil {
		panic(err) // the directory is embedded
	}
	names := make([]string, len(entries))
	for i, entry := range entries {
		names[i] = strings.TrimSuffix(entry.Name(), ".txt")
	}
	slices.Sort(names)
	return names
}

func builtin(name string) (text string, known bool) {
	content, err := scenarios.ReadFile("scenarios/" + strings.TrimSuffix(name, ".txt") + ".txt")
	return string(content), err == nil
}

func unknownScenario(name string) error {
	if meant := spelling.Nearest(name, Builtin()); meant != "" {
		return fmt.Errorf("there is no file and no built-in scenario %q (did you mean %q?); `peer sim list` shows what there is", name, meant)
	}
	return fmt.Errorf("there is no file and no built-in scenario %q; `peer sim list` shows what there is", name)
}

// Source returns the text of a built-in scenario or of a file.
func Source(name string) (string, error) {
	if text, known := builtin(name); known {
		return text, nil
	}
	text, err := textfile.Read(name)
	if errors.Is(err, os.ErrNotExist) {
		return "", unknownScenario(name)
	}
	return text, err
}
