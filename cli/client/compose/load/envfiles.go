package load

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"shoal/internal/textfile"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

const (
	maxEnvFile = 1 << 20
	// savedEnv is the format of env files that parseEnv reads.
	savedEnv = "saved"
	rawEnv   = "raw"
	dotEnv   = variables.DotEnv
)

// EnvFiles returns the variables of env files. A later file overrides an earlier one.
func EnvFiles(names []string) (map[string]string, error) {
	v := newVariables(Options{})
	return v.values, v.readFiles(names)
}

// ParseEnv returns the variables of an env file that is stored for a stage. References prefer the file's own variables, because the values outlast
// this shell. The warnings name those that came from environ. Previews keep the references to their name and URLs.
func ParseEnv(r io.Reader, name string, environ []string, stage Stage) (values map[string]string, warnings []string, err error) {
	text, err := textfile.ReadAll(r, maxEnvFile)
	if err != nil {
		return nil, nil, fmt.Errorf("%s %w", name, err)
	}
	values = map[string]string{}
	shell, fromShell := types.NewMapping(environ), Sources{}
	warnings, err = withLibrary(func() error {
		return parseEnv(strings.NewReader(text), name, values, func(key string) (string, bool) {
			if value, set := values[key]; set {
				return value, true
			}
			if reference := "${" + key + "}"; stage == Preview && previewReference.MatchString(reference) {
				return reference, true
			}
			value, set := shell[key]
			if set {
				fromShell.add(FromShell, key)
			}
			return value, set
		})
	})
	if names := fromShell[FromShell]; len(names) > 0 {
		warnings = append(warnings, warning.Surprise.Textf("%s takes %s from this shell", name, strings.Join(names, ", ")))
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if invalid := variables.CheckName(key); err == nil && invalid != nil && !strings.HasPrefix(key, variables.ComposePrefix) {
			err = fmt.Errorf("%s%s: %w", name, lineOf(text, key), invalid)
		}
	}
	return values, warnings, err
}

// FormatEnv returns an env file from which ParseEnv reads the same variables.
func FormatEnv(values map[string]string) string {
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "\n", `\n`, "\r", `\r`)
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(values)) {
		text.WriteString(name + `="` + escape.Replace(values[name]) + "\"\n")
	}
	return text.String()
}

// defaultEnvFile is .env, or that of the stage.
func (o Options) defaultEnvFile(dir string) string {
	return filepath.Join(dir, strings.TrimSuffix(dotEnv+"."+string(o.Stage), "."))
}

// readEnv adds the variables of the project's env files.
func (o Options) readEnv(v *Variables, dir string) error {
	files := o.EnvFiles
	// A directory of that name is a Python environment.
	if info, err := os.Stat(o.defaultEnvFile(dir)); len(files) == 0 && err == nil && !info.IsDir() {
		files = []string{o.defaultEnvFile(dir)}
	}
	return v.readFiles(files)
}

// readFiles adds the variables that are not set yet.
func (v *Variables) readFiles(files []string) error {
	read, sources, templates := types.Mapping{}, map[string]string{}, map[string]string{}
	for _, name := range files {
		data, err := readOnce(name)
		if err != nil {
			return err
		}
		own := types.Mapping{}
		err = parseEnv(bytes.NewReader(data), name, own, func(key string) (string, bool) {
			for _, layer := range []types.Mapping{v.values, own, read} {
				if value, set := layer[key]; set {
					return value, true
				}
			}
			return "", false
		})
		if err != nil {
			return err
		}
		path, err := filepath.Abs(name)
		if err != nil {
			return err
		}
		v.present[path] = true
		maps.Copy(templates, templatesOf(data, savedEnv, own))
		for key, value := range own {
			read[key] = value
			sources[key] = path
		}
	}
	for key, value := range read {
		v.offerLine(key, value, templates[key], sources[key])
	}
	return nil
}

// pipes has what was read from pipes, as in --env-file <(COMMAND). A command loads its project several times, and a pipe would then be empty.
var pipes struct {
	sync.Mutex
	read []pipe
}

type pipe struct {
	info fs.FileInfo
	data []byte
}

// readOnce returns at most one byte more than an env file may have.
func readOnce(name string) ([]byte, error) {
	pipes.Lock()
	defer pipes.Unlock()
	info, err := os.Stat(name)
	isPipe := err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0
	if i := slices.IndexFunc(pipes.read, func(p pipe) bool { return isPipe && os.SameFile(p.info, info) }); i >= 0 {
		return pipes.read[i].data, nil
	}
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(file, maxEnvFile+1))
	if isPipe && err == nil {
		pipes.read = append(pipes.read, pipe{info, data})
	}
	return data, errors.Join(err, file.Close())
}

// parseEnv is compose-go's parser for files as editors save them.
func parseEnv(r io.Reader, name string, into map[string]string, lookup func(string) (string, bool)) error {
	text, err := textfile.ReadAll(r, maxEnvFile)
	if err != nil {
		return fmt.Errorf("%s %w", name, err)
	}
	lines := sync.OnceValue(func() map[string]int { return referenceLines(text) })
	limited := (&expansion{of: name}).limit(func(key string) (string, bool) {
		if value, set := lookup(key); set {
			return value, true
		}
		value, set := into[key] // which the parser would otherwise look up itself
		if !set && lines()[key] > 0 {
			// What follows a $ in a password is part of the password, so the warning has only the line.
			logrus.WithField(hiddenName, key).Warn(warning.Surprise.Textf("%s, line %d: a $ begins the name of a variable that is not set, and is "+
				"replaced by nothing (for a literal $, use single quotes)", name, lines()[key]))
		}
		return value, set
	})
	// Without the last line's end, the parser would take a name without a value for a value without a name.
	err = dotenv.ParseWithFormat(strings.NewReader(text+"\n"), name, into, limited, dotenv.DotEnv)
	if err == nil {
		return nil
	}
	if invalid, is := errors.AsType[*template.InvalidTemplateError](err); is {
		return fmt.Errorf("%s%s: %s", name, lineOf(text, invalid.Template), invalidReference)
	}
	if _, value, is := strings.Cut(err.Error(), ": unterminated quoted value "); is { // the parser names the last line of the file
		return fmt.Errorf("%s%s: unterminated quoted value", name, lineOf(text, value))
	}
	return withoutValues(err)
}

var bareReference = regexp.MustCompile(`\$[A-Za-z_]\w*`)

// referenceLines returns the first line in which the parser replaces each $NAME of an env file. To tell those from comments and quoted text,
// it parses the file with the line's number in each name.
func referenceLines(text string) map[string]int {
	const mark = "__line_"
	var marked strings.Builder
	for i, line := range strings.Split(text, "\n") {
		marked.WriteString(bareReference.ReplaceAllString(line, "${0}"+mark+strconv.Itoa(i+1)) + "\n")
	}
	lines := map[string]int{}
	_ = dotenv.ParseWithFormat(strings.NewReader(marked.String()), "", map[string]string{}, func(key string) (string, bool) {
		if i := strings.LastIndex(key, mark); i >= 0 && lines[key[:i]] == 0 {
			lines[key[:i]], _ = strconv.Atoi(key[i+len(mark):]) // 0 if the file itself has the mark
		}
		return "x", true
	}, dotenv.DotEnv) // the caller reports the errors
	return lines
}

// lineOf returns ", line N" for the last occurrence of a part of a text, or "".
func lineOf(text, part string) string {
	if i := strings.LastIndex(text, part); i >= 0 {
		return fmt.Sprint(", line ", 1+strings.Count(text[:i], "\n"))
	}
	return ""
}

const invalidReference = "a value has a ${ that begins no variable (for a literal $, use single quotes)"

// quotingErrors are the errors in which compose-go quotes a line of an env file or a value of `environment`, each with a text that does not.
var quotingErrors = map[*regexp.Regexp]string{
	regexp.MustCompile(`unexpected character .* in variable name .*`):   "expected NAME=VALUE; a value of several lines needs quotes",
	regexp.MustCompile(`unterminated quoted value .*`):                  "unterminated quoted value",
	regexp.MustCompile(`Invalid template: .*`):                          strings.ReplaceAll(invalidReference, "$", "$$"),
	regexp.MustCompile(`(\.environment\S*\nYou may need to .*)(\n.*)+`): "$1",
}

func withoutValues(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	for pattern, replacement := range quotingErrors {
		text = pattern.ReplaceAllString(text, replacement)
	}
	return reworded(err, text)
}

// reworded returns an error with another text, and the same identity for errors.Is and errors.As.
func reworded(err error, text string) error {
	if text == err.Error() {
		return err
	}
	return rewordedError{err, text}
}

type rewordedError struct {
	cause error
	text  string
}

// Error implements error.
func (e rewordedError) Error() string { return e.text }

// Unwrap returns the original error.
func (e rewordedError) Unwrap() error { return e.cause }

// parseRawEnv reads `format: raw`, in which quotes and $ are part of the value.
func parseRawEnv(r io.Reader, name string, into map[string]string, lookup func(string) (string, bool)) error {
	text, err := textfile.ReadAll(r, maxEnvFile)
	if err != nil {
		return fmt.Errorf("%s %w", name, err)
	}
	for line := range strings.SplitSeq(text, "\n") {
		key, value, set := strings.Cut(strings.TrimLeft(line, " \t"), "=")
		if key == "" || key[0] == '#' {
			continue
		}
		if !set {
			value, set = lookup(key)
		}
		if set {
			into[key] = value
		}
	}
	return nil
}
