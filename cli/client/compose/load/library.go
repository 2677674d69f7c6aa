package load

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"shoal/cli/client/compose"
	"shoal/internal/warning"
)

// library guards compose-go's global state: its parsers of env files, and the logger that gets its warnings.
var library sync.Mutex

// withLibrary calls compose-go, and returns its warnings. The library panics on some values of the wrong type.
func withLibrary(call func() error) (warnings []string, err error) {
	library.Lock()
	defer library.Unlock()
	dotenv.RegisterFormat(savedEnv, parseEnv)
	dotenv.RegisterFormat(rawEnv, parseRawEnv)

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
	return nil, withoutValues(call())
}

// normalize is compose-go's, but leaves `restart` as it is written. The library would derive it from deploy.restart_policy, and `restart` is
// part of the hash in a Job's name: every deployed Job of such a project would run again.
func normalize(model map[string]any, environment types.Mapping) (map[string]any, error) {
	services, _ := model["services"].(map[string]any)
	for _, service := range services {
		keys, _ := service.(map[string]any)
		deploy, _ := keys["deploy"].(map[string]any)
		if policy, found := deploy["restart_policy"]; found {
			delete(deploy, "restart_policy")
			defer func() { deploy["restart_policy"] = policy }() // Normalize changes the model in place
		}
	}
	return loader.Normalize(model, environment)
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
type collector struct {
	unset, hidden []string
	others        []string
	// replacements are the warnings that stand for hidden names. Each applies if the name is reported as unset.
	replacements []string
}

// hiddenName is the field of a warning that replaces the one about an unset variable of that name.
const hiddenName = "hidden"

var unsetVariable = regexp.MustCompile(`^The "(.*)" variable is not set`)

// Levels implements logrus.Hook.
func (*collector) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel} }

// Fire implements logrus.Hook.
func (c *collector) Fire(entry *logrus.Entry) error {
	if name, hides := entry.Data[hiddenName].(string); hides {
		c.hidden = append(c.hidden, name)
		c.replacements = append(c.replacements, entry.Message)
	} else if found := unsetVariable.FindStringSubmatch(entry.Message); found != nil {
		c.unset = append(c.unset, found[1])
	} else if !slices.Contains(c.others, entry.Message) && !strings.Contains(entry.Message, "`version` is obsolete") {
		c.others = append(c.others, entry.Message)
	}
	return nil
}

func (c *collector) warnings() []string {
	for i, name := range c.hidden {
		if slices.Contains(c.unset, name) && !slices.Contains(c.others, c.replacements[i]) {
			c.others = append(c.others, c.replacements[i])
		}
	}
	c.unset = slices.DeleteFunc(c.unset, func(name string) bool { return slices.Contains(c.hidden, name) })
	slices.Sort(c.unset)
	if len(c.unset) == 0 {
		return c.others
	}
	return append(c.others, warning.Surprise.Textf(unsetWarning+"%s (for a literal $, write $$, or use single quotes in an env file)",
		strings.Join(slices.Compact(c.unset), ", ")))
}

const unsetWarning = "these variables are not set, and are replaced by nothing: "

// LacksEnvFile reports whether Project's error is about a missing env_file. compose-go has no type for that.
func LacksEnvFile(err error) bool {
	return strings.Contains(err.Error(), "env file ") && strings.Contains(err.Error(), " not found")
}

// LacksVariables reports whether variables that are not set may be the cause of Project's error.
func LacksVariables(err error, warnings []string) bool {
	return errors.As(err, new(*template.MissingRequiredError)) ||
		slices.ContainsFunc(warnings, func(text string) bool { return strings.HasPrefix(text, unsetWarning) })
}
