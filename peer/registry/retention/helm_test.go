package retention_test

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"testing"

	"shoal/internal/imagename"
	"shoal/peer/registry/retention"
)

func TestHelmTextHasTheImagesOfARelease(t *testing.T) {
	release := []byte(`{"manifest":"containers:\n- image: shoal.internal/shop/web:1\n  name: web\n"}`)
	var compressed bytes.Buffer
	zipper := gzip.NewWriter(&compressed)
	_, err := zipper.Write(release)
	if err = errors.Join(err, zipper.Close()); err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{"gzip": compressed.Bytes(), "plain": release, "truncated": compressed.Bytes()[:compressed.Len()-4]} {
		got := retention.References(retention.HelmText(base64.StdEncoding.AppendEncode(nil, data)), imagename.Host)
		if len(got) != 1 || got[0].String() != "shoal.internal/shop/web:1" {
			t.Errorf("%s: the references are %v", name, got)
		}
	}
	if got := retention.HelmText([]byte("!")); got != "" {
		t.Errorf("garbage gives %q", got)
	}
}
