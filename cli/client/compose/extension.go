package compose

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/moment"
	"shoal/internal/spelling"
	"shoal/internal/units"
	"shoal/internal/warning"
)

// extensions are the types of x-shoal, by the pattern of the key below which it is read.
//
// Each field of such a type is a key. The tag json names it, help describes it in the JSON Schema, and enum lists its values. With the tag
// required, a key of a nested struct must have a value. The field's type is a struct, or is in valueTypes.
var extensions = map[tree.Path]reflect.Type{
	"":           reflect.TypeFor[projectExtension](),
	"services.*": reflect.TypeFor[serviceExtension](),
	"volumes.*":  reflect.TypeFor[volumeExtension](),
	"networks.*": reflect.TypeFor[networkExtension](),
}

// secretText is a string that no message shows.
type secretText string

// valueType is a type of the values in x-shoal. Each accepts a string, because that is what a variable expands to.
type valueType struct {
	// form follows "write".
	form  string
	parse func(value any) (any, bool)
	// schema is the JSON Schema of the values without variables.
	schema map[string]any
}

var valueTypes = map[reflect.Type]valueType{
	reflect.TypeFor[string](): {
		"one word or a quoted text", func(value any) (any, bool) { return scalar(value) }, map[string]any{"type": []string{"string", "number"}},
	},
	reflect.TypeFor[secretText](): {"a text in quotes", parseSecret, map[string]any{"type": "string"}},
	reflect.TypeFor[bool](): {
		"true or false", func(value any) (any, bool) { return parseBool(value) },
		map[string]any{"enum": []any{true, false, "true", "false", "yes", "no", "on", "off"}},
	},
	reflect.TypeFor[int32](): {"a whole number", parseNumber, map[string]any{"type": []string{"integer", "string"}, "pattern": `^\d+$`}},
	reflect.TypeFor[[]string](): {
		"a list, such as [/a, /b]", parseList, map[string]any{"type": []string{"array", "string"}, "items": map[string]any{"type": "string"}},
	},
	reflect.TypeFor[urlList](): {
		"a URL or a list of URLs", parseURLs, map[string]any{"type": []string{"array", "string"}, "items": map[string]any{"type": "string"}},
	},
	reflect.TypeFor[resource.Quantity](): {
		units.SizeForm, fromText(units.Size), map[string]any{"type": []string{"string", "number"}, "pattern": `^[\d.]`},
	},
	reflect.TypeFor[time.Duration](): {
		"a duration, such as 90s, 20min or 7d", fromText(moment.Duration), map[string]any{"type": "string", "pattern": `^[\d.]`},
	},
}

func scalar(value any) (string, bool) {
	switch value := value.(type) {
	case map[string]any, []any, nil:
		return "", false
	case float64:
		return strconv.FormatFloat(value, 'f', -1, 64), true
	}
	return fmt.Sprint(value), true
}

func fromText[T any](parse func(string) (T, error)) func(any) (any, bool) {
	return func(value any) (any, bool) {
		text, _ := scalar(value) // no parser accepts ""
		parsed, err := parse(strings.TrimSpace(text))
		return parsed, err == nil
	}
}

// parseSecret accepts no number, because YAML changes some: 0123 becomes 83.
func parseSecret(value any) (any, bool) {
	text, isText := value.(string)
	return secretText(text), isText
}

// parseBool accepts the spellings of Compose's own booleans, and 1 and 0.
func parseBool(value any) (on, valid bool) {
	text, _ := scalar(value)
	text = strings.ToLower(strings.TrimSpace(text))
	on = slices.Contains([]string{"true", "yes", "y", "on", "1"}, text)
	return on, on || slices.Contains([]string{"false", "no", "n", "off", "0"}, text)
}

var parseNumber = fromText(func(text string) (int32, error) {
	number, err := strconv.ParseInt(text, 10, 32)
	return int32(number), err
})

// parseList splits a single string at commas, and drops the items that an unset variable has left empty.
func parseList(value any) (any, bool) {
	items, isList := value.([]any)
	if text, isText := value.(string); isText {
		for item := range strings.SplitSeq(text, ",") {
			items = append(items, strings.TrimSpace(item))
		}
	} else if !isList {
		return nil, false
	}
	var list []string
	for _, item := range items {
		text, valid := scalar(item)
		if !valid {
			return nil, false
		}
		if text != "" {
			list = append(list, text)
		}
	}
	return list, true
}

func withoutPointer(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

func enumOf(field reflect.StructField) []string { return splitCommas(field.Tag.Get("enum")) }

// resemblesExtension reports whether a key is x-shoal, apart from letter case, its prefix, and one typo. Other tools' extensions and the
// keys that hold YAML anchors differ more.
func resemblesExtension(key string) bool {
	name := strings.TrimLeft(strings.TrimPrefix(strings.ToLower(key), "x"), "-_")
	return spelling.Nearest(strings.TrimPrefix(extension, "x-"), []string{name}) != ""
}

// isStrayExtension reports whether a key below a pattern is meant as x-shoal, but is not read.
func isStrayExtension(pattern tree.Path, key string) bool {
	return resemblesExtension(key) && (key != extension || extensions[pattern] == nil)
}

// refuseStrayExtension does not ignore the key, which may hold a schedule or a password.
func (c *converter) refuseStrayExtension(key, name string) {
	if name == extension {
		c.refuse(key, "move it to the top level, or directly into a service, a volume or a network", "%s has no effect here", extension)
	} else {
		c.refuse(key, "rename the key", "this key has no effect; did you mean %s?", extension)
	}
}

// readExtension decodes x-shoal into a struct, strictly: a misspelt key could otherwise leave data on the wrong node.
func (c *converter) readExtension(key string, all types.Extensions, into any) {
	if value := all[extension]; value != nil {
		c.readKeys(key, value, reflect.ValueOf(into).Elem())
	}
}

func (c *converter) readKeys(key string, value any, into reflect.Value) {
	fields := reflect.VisibleFields(into.Type())
	var known []string
	for _, field := range fields {
		known = append(known, field.Tag.Get("json"))
	}
	written, isMap := value.(map[string]any)
	if !isMap { // the value may be a password
		c.refuse(key, "write a mapping with the keys "+strings.Join(known, ", "), "%s has no mapping here", c.fileOf(key))
		return
	}
	given := map[int]bool{}
	for _, name := range sortedKeys(written) {
		i := slices.Index(known, strings.ToLower(name))
		if i >= 0 {
			given[i] = c.readValue(key+"."+name, written[name], fields[i], into.Field(i))
			continue
		}
		remedy := "the keys are " + strings.Join(known, ", ")
		if meant := spelling.Nearest(name, known); meant != "" {
			remedy = "did you mean " + meant + "?"
		}
		c.refuse(key+"."+name, remedy, "%s has this unknown key", c.fileOf(key+"."+name))
	}
	for i, field := range fields {
		if missing := key + "." + known[i]; field.Tag.Get("required") != "" && !given[i] {
			c.refuse(missing, "set the key, and any variable in it", "%s has no value for it", c.fileOf(missing))
		}
	}
}

// readValue reports whether there is a value. An unset variable leaves the default, unless that would drop a required key.
func (c *converter) readValue(key string, value any, field reflect.StructField, into reflect.Value) bool {
	target := reflect.New(withoutPointer(field.Type))
	kind, isValue := valueTypes[target.Elem().Type()]
	if (value == nil || value == "") && (isValue || len(requiredKeys(target.Elem().Type())) == 0) {
		return false
	}
	if isValue {
		if values := enumOf(field); len(values) > 0 {
			kind = enumType(values)
		}
		parsed, valid := kind.parse(value)
		if !valid {
			c.refuse(key, "write "+kind.form, "%s has %s", c.fileOf(key), describe(value, field.Type))
			return true
		}
		target.Elem().Set(reflect.ValueOf(parsed))
		if text := fmt.Sprint(value); target.Type() == reflect.TypeFor[*resource.Quantity]() && strings.HasSuffix(text, "m") {
			c.warn(warning.Unavailable, key, "the m of %s means thousandths of a byte: write %[2]sMi or %[2]sM", text, strings.TrimSuffix(text, "m"))
		}
	} else {
		c.readKeys(key, value, target.Elem())
	}
	if field.Type.Kind() != reflect.Pointer {
		target = target.Elem()
	}
	into.Set(target)
	return true
}

func requiredKeys(t reflect.Type) (keys []string) {
	for _, field := range reflect.VisibleFields(t) {
		if field.Tag.Get("required") != "" {
			keys = append(keys, field.Tag.Get("json"))
		}
	}
	return keys
}

// enumType is the type of a string with some values. The values true and false have the spellings of a boolean.
func enumType(values []string) valueType {
	var literals []any
	for _, text := range values {
		literals = append(literals, text)
		if text == "true" || text == "false" {
			literals = append(literals, text == "true")
		}
	}
	return valueType{strings.Join(values, " or "), func(value any) (any, bool) {
		text, _ := scalar(value)
		if on, isBool := parseBool(value); isBool {
			text = strconv.FormatBool(on)
		}
		return text, slices.Contains(values, text) || slices.Contains(values, "true") && slices.Contains(values, strings.ToLower(text))
	}, map[string]any{"enum": literals}}
}

func describe(value any, t reflect.Type) string {
	switch value.(type) {
	case map[string]any:
		return "a mapping here"
	case []any:
		return "a list here"
	}
	if t == reflect.TypeFor[secretText]() {
		return "a number or a boolean here"
	}
	return fmt.Sprintf("the value %.80q", fmt.Sprint(value))
}

// fileOf names the file that sets a key of x-shoal, or else the nearest key above it.
func (c *converter) fileOf(key string) string {
	for ; strings.Contains(key, extension); key = key[:max(strings.LastIndex(key, "."), 0)] {
		if file := c.Project.ExtensionFiles[key]; file != "" {
			return file
		}
	}
	return cmp.Or(c.Project.ExtensionFiles[""], "the Compose file")
}
