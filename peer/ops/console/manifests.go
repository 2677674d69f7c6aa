package console

import (
	"errors"
	"fmt"
	"io"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/internal/manifestfile"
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
	if objects, err = manifestfile.Unstructured(text); err == nil && len(objects) == 0 {
		return nil, errors.New("there is no object in the text")
	}
	return objects, err
}
