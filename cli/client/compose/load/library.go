package load

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/sirupsen/logrus"

	"shoal/cli/client/compose"
	"shoal/internal/textfile"
)

// library guards compose-go's global state: its parsers of env files, and the logger that gets its warnings.
var library sync.Mutex

// withLibrary calls compose-go, and returns its warnings. The library panics on some values of the wrong type.
func withLibrary(call func() error) (warnings []string, err error) {
	library.Lock()
	defer library.Unlock()
	dotenv.RegisterFormat(savedEnv, parseEnv)
	dotenv.RegisterFormat("raw", parseRawEnv)

	logger, logged := logrus.StandardLogger(), &collector{}
	out, hooks := logger.Out, logger.ReplaceHooks(logrus.LevelHooks{logrus.WarnLevel: {logged}})
	logger.SetOutput(io.Discard)
	defer func() {
		logger.SetOutput(out)
		logger.ReplaceHooks(hooks)
		warnings = logged.warnings()
		switch cause := recover().(type) {
		case nil:
		case refusal:
			err = cause.error
		default:
			err = fmt.Errorf("the Compose file has a value of the wrong type (%v)", cause)
		}
	}()
	return nil, call()
}

// unknownKey matches the schema's two errors for an unknown key. The groups are the file, the parent and the key.
var unknownKey = []*regexp.Regexp{
	regexp.MustCompile(`^(.*: )(?:(\S*)\.)?([^.\s]+) false schema$`),
	regexp.MustCompile(`^(.*: )(\S*) additional properties '([^']+)'.* not allowed$`),
}

func explainUnknownKey(err error) error {
	if err == nil {
		return nil
	}
	for _, pattern := range unknownKey {
		found := pattern.FindStringSubmatch(err.Error())
		if found == nil {
			continue
		}
		file, parent, key := found[1], found[2], found[3]
		switch path, meant := strings.TrimPrefix(parent+"."+key, "."), compose.NearestKey(parent, key); meant {
		case key:
		case "":
			return fmt.Errorf("%s%s is an unknown key", file, path)
		default:
			return fmt.Errorf("%s%s is an unknown key: did you mean %s?", file, path, meant)
		}
	}
	return err
}

// collector is a logrus hook.
type collector struct{ unset, others []string }

var unsetVariable = regexp.MustCompile(`^The "(.*)" variable is not set`)

// Levels implements logrus.Hook.
func (*collector) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel} }

// Fire implements logrus.Hook.
func (c *collector) Fire(entry *logrus.Entry) error {
	if found := unsetVariable.FindStringSubmatch(entry.Message); found != nil {
		c.unset = append(c.unset, found[1])
	} else if !slices.Contains(c.others, entry.Message) && !strings.Contains(entry.Message, "`version` is obsolete") {
		c.others = append(c.others, entry.Message)
	}
	return nil
}

func (c *collector) warnings() []string {
	if slices.Sort(c.unset); len(c.unset) == 0 {
		return c.others
	}
	return append(c.others, fmt.Sprintf("these variables are not set, and are replaced by nothing: %s (for a literal $, write $$, or use "+
		"single quotes in an env file)", strings.Join(slices.Compact(c.unset), ", ")))
}

const (
	maxEnvFile = 1 << 20
	// savedEnv is the format of env files that parseEnv reads.
	savedEnv = "saved"
)

// parseEnv is compose-go's parser for files as editors save them.
func parseEnv(r io.Reader, name string, into map[string]string, lookup func(string) (string, bool)) error {
	text, err := textfile.ReadAll(r, maxEnvFile)
	if err != nil {
		return fmt.Errorf("%s %w", name, err)
	}
	limited := (&expansion{of: name}).limit(func(key string) (string, bool) {
		if value, set := lookup(key); set {
			return value, true
		}
		value, set := into[key] // which the parser would otherwise look up itself
		return value, set
	})
	// Without the last line's end, the parser would take a name without a value for a value without a name.
	return dotenv.ParseWithFormat(strings.NewReader(text+"\n"), name, into, limited, dotenv.DotEnv)
}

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
