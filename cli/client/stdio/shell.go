package stdio

import (
	"os"
	"strings"
)

// ShowsColor reports whether a stream is a terminal that interprets escape sequences, and NO_COLOR is not set.
func ShowsColor(stream any) bool {
	file, isFile := stream.(*os.File)
	return isFile && IsTerminal(file) && os.Getenv("NO_COLOR") == "" && enableEscapes(file)
}

// Chain joins commands, one a line, so that the shell of an operating system stops at the first that fails. PowerShell 5.1 has no &&.
func Chain(goos, indent string, commands ...string) string {
	if goos == "windows" {
		return indent + strings.Join(commands, "; if ($?) {\n"+indent) + strings.Repeat(" }", len(commands)-1)
	}
	return indent + strings.Join(commands, " &&\n"+indent)
}
