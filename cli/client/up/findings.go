package up

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"shoal/cli/client/compose"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
)

// printFindings prints the notes and warnings. Scripts search for a key, so only a terminal gets merged lines.
func printFindings(out io.Writer, findings []compose.Finding) {
	if stdio.IsTerminal(out) {
		findings = mergeFindings(findings)
	}
	for i, finding := range findings {
		switch {
		case slices.Contains(findings[:i], finding):
		case finding.Severity == compose.Note:
			fmt.Fprintln(out, "note:", stdio.Plain(finding.String()))
		case finding.Severity == compose.Warning:
			warning.Relayed.Printf(out, "%s", stdio.Plain(finding.String()))
		}
	}
}

// mergeFindings makes one finding of those that differ only in the name of a service, volume or network, as in services.{db,web}.logging.
func mergeFindings(findings []compose.Finding) []compose.Finding {
	const placeholder = "\x00"
	var merged []compose.Finding
	names := map[compose.Finding][]string{}
	for _, finding := range findings {
		name := ""
		if parts := strings.SplitN(finding.Key, ".", 3); len(parts) > 1 && slices.Contains([]string{"services", "volumes", "networks"}, parts[0]) {
			name = parts[1]
			parts[1] = placeholder
			finding.Key = strings.Join(parts, ".")
		}
		if names[finding] == nil {
			merged = append(merged, finding)
		}
		if !slices.Contains(names[finding], name) {
			names[finding] = append(names[finding], name)
		}
	}
	for i, finding := range merged {
		text := strings.Join(names[finding], ",")
		if len(names[finding]) > 1 {
			text = "{" + text + "}"
		}
		merged[i].Key = strings.Replace(finding.Key, placeholder, text, 1)
	}
	return merged
}
