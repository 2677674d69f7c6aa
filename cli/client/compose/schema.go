package compose

import (
	"encoding/json"
	"reflect"
	"strings"
)

// Schema returns the JSON Schema of x-shoal in a Compose file. It accepts every other key, so editors use it beside Compose's own.
func Schema() ([]byte, error) {
	top := map[string]any{}
	for pattern, t := range extensions {
		if section, named := strings.CutSuffix(string(pattern), ".*"); named {
			top[section] = map[string]any{"additionalProperties": map[string]any{"properties": map[string]any{extension: schemaOf(t)}}}
		} else {
			top[extension] = schemaOf(t)
		}
	}
	data, err := json.MarshalIndent(map[string]any{
		"$schema": "http://json-schema.org/draft-07/schema#", "title": "x-shoal in a Compose file", "properties": top,
		"definitions": map[string]any{"variable": map[string]any{"type": []string{"string", "null"}, "pattern": `\$[{A-Za-z_]|^$`}},
	}, "", " ")
	return append(data, '\n'), err
}

func schemaOf(t reflect.Type) map[string]any {
	properties := map[string]any{}
	for _, field := range reflect.VisibleFields(t) {
		kind, isValue := valueTypes[withoutPointer(field.Type)]
		if values := enumOf(field); len(values) > 0 {
			kind = enumType(values)
		}
		property := map[string]any{"anyOf": []any{kind.schema, map[string]any{"$ref": "#/definitions/variable"}}}
		if !isValue {
			property = schemaOf(withoutPointer(field.Type))
		}
		property["description"] = field.Tag.Get("help")
		properties[field.Tag.Get("json")] = property
	}
	// No key is required, because another file of the project may supply it.
	return map[string]any{"type": []string{"object", "null"}, "additionalProperties": false, "properties": properties}
}
