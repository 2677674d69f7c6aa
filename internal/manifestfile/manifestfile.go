// Package manifestfile reads the Kubernetes objects in a text: YAML documents or a sequence of JSON values, with lists unpacked.
package manifestfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"

	utiljson "k8s.io/apimachinery/pkg/util/json"
	"sigs.k8s.io/yaml"
)

// ErrNoObject is the error of a well-formed document that is no Kubernetes object.
var ErrNoObject = errors.New("not a Kubernetes object with apiVersion, kind and metadata.name as text")

// Object is one object and its position in the text.
type Object struct {
	// Document counts the documents that have any text, and Line the lines, both from 1.
	Document, Line int
	// Item is the position within the document's lists, such as ", item 2", or empty.
	Item string

	APIVersion, Kind, Name, Namespace string
	JSON                              json.RawMessage
}

// Objects yields the objects of a text in order. A document that cannot be read yields its position and an error, and the next one follows.
func Objects(text string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		documents := yamlDocuments(text)
		if values, isJSON := jsonValues(text); isJSON {
			documents = values
		}
		for document, err := range documents {
			if err != nil && !yield(document, err) || err == nil && !unpack(document, yield) {
				return
			}
		}
	}
}

// jsonValues reads a sequence of JSON values, of which a YAML parser would read only the first.
func jsonValues(text string) (values iter.Seq2[Object, error], isJSON bool) {
	var found []Object
	decoder := json.NewDecoder(strings.NewReader(text))
	for line, counted := 1, 0; ; {
		var value json.RawMessage
		if err := decoder.Decode(&value); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, false
		}
		begin := int(decoder.InputOffset()) - len(value)
		line += strings.Count(text[counted:begin], "\n")
		counted = begin
		found = append(found, Object{Document: len(found) + 1, Line: line, JSON: value})
	}
	return func(yield func(Object, error) bool) {
		for _, value := range found {
			if !yield(value, nil) {
				return
			}
		}
	}, true
}

var separator = regexp.MustCompile(`^---(\s|$)`)

func yamlDocuments(text string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		lines := strings.SplitAfter(text, "\n")
		var start, number int
		for end := range len(lines) + 1 {
			if end < len(lines) && (end == start || !separator.MatchString(lines[end])) {
				continue
			}
			if first := slices.IndexFunc(lines[start:end], hasContent); first >= 0 {
				number++
				content, err := toJSON(start, strings.Join(lines[start:end], ""))
				if !yield(Object{Document: number, Line: start + first + 1, JSON: content}, err) {
					return
				}
			}
			start = end
		}
	}
}

func hasContent(line string) bool {
	line = strings.TrimSpace(strings.TrimPrefix(line, "---"))
	return line != "" && line[0] != '#' && line[0] != '%'
}

// toJSON converts a document that follows so many lines of its text.
func toJSON(before int, document string) ([]byte, error) {
	content, err := yaml.YAMLToJSONStrict([]byte(document))
	if err != nil {
		// The empty lines make the parser's error count from the start of the text.
		_, err = yaml.YAMLToJSONStrict([]byte(strings.Repeat("\n", before) + document))
	}
	return content, err
}

// maxListDepth bounds lists within lists, because each level decodes its items again.
const maxListDepth = 8

// unpack yields a document's object, or the items of its list. It reports whether the caller wants more.
func unpack(object Object, yield func(Object, error) bool) bool {
	if string(object.JSON) == "null" {
		return true
	}
	var header struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
		Metadata   struct {
			Name      string `json:"name"`
			Namespace string `json:"namespace"`
		} `json:"metadata"`
		Items json.RawMessage `json:"items"`
	}
	err := utiljson.Unmarshal(object.JSON, &header)
	object.APIVersion = header.APIVersion
	object.Kind = header.Kind
	object.Name = header.Metadata.Name
	object.Namespace = header.Metadata.Namespace
	if err != nil || header.APIVersion == "" || header.Kind == "" {
		return yield(object, ErrNoObject)
	}
	var items []json.RawMessage
	if !strings.HasSuffix(header.Kind, "List") || json.Unmarshal(header.Items, &items) != nil {
		return yield(object, nil)
	}
	if strings.Count(object.Item, ",") == maxListDepth {
		return yield(object, fmt.Errorf("lists are nested more than %d deep", maxListDepth))
	}
	for i, item := range items {
		position := Object{Document: object.Document, Line: object.Line, Item: fmt.Sprintf("%s, item %d", object.Item, i+1), JSON: item}
		if !unpack(position, yield) {
			return false
		}
	}
	return true
}

// Unstructured returns the fields of each object of a text, or the first error. Every object must have a name.
func Unstructured(text string) ([]map[string]any, error) {
	var objects []map[string]any
	for object, err := range Objects(text) {
		var fields map[string]any
		if err == nil && object.Name == "" {
			err = fmt.Errorf("the %s has no metadata.name", object.Kind)
		} else if err == nil {
			err = utiljson.Unmarshal(object.JSON, &fields)
		}
		if err != nil {
			return nil, fmt.Errorf("document %d%s: %w", object.Document, object.Item, err)
		}
		objects = append(objects, fields)
	}
	return objects, nil
}
