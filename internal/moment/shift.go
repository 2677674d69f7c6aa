package moment

import (
	"reflect"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// Shift moves every time in an API object, which must be the caller's own. Ages that are then counted from now+by are those of now.
func Shift(object any, by time.Duration) {
	if loose, is := object.(*unstructured.Unstructured); is {
		shiftTexts(loose.Object, by)
		return
	}
	shift(reflect.ValueOf(object), by)
}

func shift(v reflect.Value, by time.Duration) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			shift(v.Elem(), by)
		}
	case reflect.Slice:
		if kind := v.Type().Elem().Kind(); kind == reflect.Struct || kind == reflect.Pointer {
			for i := range v.Len() {
				shift(v.Index(i), by)
			}
		}
	case reflect.Struct:
		if !v.CanSet() {
			return
		}
		if at, is := v.Addr().Interface().(*time.Time); is {
			if !at.IsZero() {
				*at = at.Add(by)
			}
			return
		}
		for _, field := range v.Fields() {
			shift(field, by)
		}
	}
}

// shiftTexts knows times by the names that the API's conventions give their fields.
func shiftTexts(value any, by time.Duration) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			shiftTexts(item, by)
		}
	case map[string]any:
		for name, field := range value {
			text, _ := field.(string)
			if at, err := time.Parse(time.RFC3339, text); err == nil && (strings.HasSuffix(name, "Time") || strings.HasSuffix(name, "Timestamp")) {
				value[name] = at.Add(by).UTC().Format(time.RFC3339Nano)
			}
			shiftTexts(field, by)
		}
	}
}
