package imagename_test

import (
	"slices"
	"strings"
	"testing"

	"shoal/internal/rules/imagename"
)

func TestVolumesAreFoundByAnyFormOfTheName(t *testing.T) {
	volumes := imagename.Volumes{}
	volumes.Add("docker.io/library/plain:1", nil)
	volumes.Add(imagename.Host+"/shop/db:1", []string{"/data"})
	if text := volumes.String(); text != "" {
		t.Errorf("nothing is worth publishing, but the annotation is %s", text)
	}
	volumes.Add("docker.io/library/postgres:latest", []string{"/rows"})
	volumes.Add("docker.io/library/huge:1", []string{strings.Repeat("/a", 1<<20)})
	text := volumes.String()
	if got := imagename.ParseVolumes(text).Of("postgres"); !slices.Equal(got, []string{"/rows"}) || len(text) > 100 ||
		strings.Contains(text, "postgres") {
		t.Errorf("postgres has the volumes %q in %.200s", got, text)
	}
}
