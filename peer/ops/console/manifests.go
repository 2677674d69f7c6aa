package console

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	utiljson "k8s.io/apimachinery/pkg/util/json"
	utilyaml "k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/yaml"

	"shoal/internal/textfile"
	"shoal/internal/yamllimit"
)

// largestManifest is what the API takes in one request.
const largestManifest = 3 << 20

// manifests reads what somebody has typed or pasted into objects, which the page then sends to the API. Nothing is written.
func (q *question) manifests() (any, error) {
	objects, err := readManifests(q.request.Body)
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	return map[string]any{"items": objects}, nil
}

func readManifests(r io.Reader) (objects []map[string]any, err error) {
	text, err := textfile.ReadAll(r, largestManifest)
	if err != nil {
		return nil, fmt.Errorf("the text %w", err)
	}
	if err := textfile.CheckYAML(text); err != nil {
		return nil, err
	}
	if err := yamllimit.Check([]byte(text), largestManifest); err != nil {
		return nil, err
	}
	documents := utilyaml.NewYAMLReader(bufio.NewReader(strings.NewReader(text)))
	for number := 1; ; number++ {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			break
		}
		var object unstructured.Unstructured
		if err == nil {
			document, err = yaml.YAMLToJSONStrict(document)
		}
		if err == nil {
			err = utiljson.Unmarshal(document, &object.Object)
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("document %d: %w", number, err)
		case object.Object == nil: // nothing but comments
		case object.GetAPIVersion() == "" || object.GetKind() == "" || object.GetName() == "":
			return nil, fmt.Errorf("document %d needs apiVersion, kind and metadata.name", number)
		default:
			objects = append(objects, object.Object)
		}
	}
	if len(objects) == 0 {
		return nil, errors.New("there is no object in the text")
	}
	return objects, nil
}
