package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"shoal/peer/backup/catalog"
	"shoal/peer/backup/sealed"
	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

const cluster = "0123456789abcdef"

var (
	began        = time.Date(2030, 1, 1, 3, 0, 0, 0, time.UTC)
	backupName   = target.NameFor(cluster, began)
	manifestName = target.ManifestName(backupName, backupplan.Complete)
)

func sample() *catalog.Manifest {
	m := &catalog.Manifest{Backup: backupName, Sets: true, Files: map[string]int64{"blob": 7}}
	for kind, file := range map[backupplan.Kind]string{backupplan.Local: "tree", backupplan.Replicated: "whole"} {
		m.Volumes = append(m.Volumes, catalog.Volume{
			Item:   backupplan.Item{Name: "secret/claim", Kind: kind, Volume: file, Node: "secret", Set: "tree", Outcome: backupplan.Saved},
			Backup: &backupplan.Chain{Time: began, To: "s3://secret", Files: []backupplan.Stored{{Name: file, Size: 3}}},
		})
	}
	return m
}

func newKey(t testing.TB) *age.X25519Identity {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestIndexShowsNoClaimAndSuitsTheLastRelease(t *testing.T) {
	var file bytes.Buffer
	if err := encode(&file, sample(), newKey(t).Recipient().String(), manifestName); err != nil {
		t.Fatal(err)
	}
	line, _, _ := strings.Cut(file.String(), "\n")
	if strings.Contains(line, "secret") || !strings.HasPrefix(line, `{"format":1,"files":{"blob":7,"tree":3},`) {
		t.Errorf("the index is %s", line)
	}
}

func TestEveryTruncationIsNamed(t *testing.T) {
	key := newKey(t)
	var file bytes.Buffer
	if err := encode(&file, sample(), key.Recipient().String(), manifestName); err != nil {
		t.Fatal(err)
	}
	for size := range file.Len() + 1 {
		_, err := decode(bytes.NewReader(file.Bytes()[:size]), []age.Identity{key}, manifestName)
		if whole := size == file.Len(); whole != (err == nil) || !whole && !strings.Contains(err.Error(), manifestName) {
			t.Errorf("%d of %d bytes: %v", size, file.Len(), err)
		}
	}
}

func TestIndexWithAFlippedBitIsRefusedOrUnchanged(t *testing.T) {
	var file bytes.Buffer
	m := sample()
	if err := encode(&file, m, newKey(t).Recipient().String(), manifestName); err != nil {
		t.Fatal(err)
	}
	released, _, _ := strings.Cut(file.String(), crcField) // 0.5 wrote no checksum
	want, err := decode(strings.NewReader(released+"}\n"), nil, manifestName)
	if _, current := decode(bytes.NewReader(file.Bytes()), nil, manifestName); err != nil || current != nil {
		t.Fatal(err, current)
	}
	for bit := range 8 * bytes.IndexByte(file.Bytes(), '\n') {
		damaged := bytes.Clone(file.Bytes())
		damaged[bit/8] ^= 1 << (bit % 8)
		if got, err := decode(bytes.NewReader(damaged), nil, manifestName); err == nil && !reflect.DeepEqual(got, want) {
			t.Fatalf("with bit %d flipped, the index reads as %+v", bit, got)
		}
	}
}

// FuzzManifest encrypts its input, or no mutation would get past age. Whatever is accepted must not crash the catalog.
func FuzzManifest(f *testing.F) {
	readable, noIndex := json.Marshal(indexOf(sample()))
	contents, noContents := json.Marshal(sample())
	if err := errors.Join(noIndex, noContents); err != nil {
		f.Fatal(err)
	}
	f.Add(readable, contents)
	f.Add([]byte(`{"format":1,"files":{}}`), []byte(`{"volumes":[{"outcome":"saved"},{"outcome":"failed","set":"x","inconsistent":{"files":[{}]}}]}`))
	f.Add([]byte(`{"format":1,"files":{},"volumes":[{"backup":{}}]}`), []byte(`null`))
	key := newKey(f)
	f.Fuzz(func(t *testing.T, readable, contents []byte) {
		file := bytes.NewBuffer(append(bytes.Clone(readable), '\n'))
		w, err := sealed.NewWriter(file, key.Recipient().String(), manifestName)
		if err == nil {
			_, err = io.Copy(w, bytes.NewReader(contents))
		}
		if err != nil || w.Close() != nil {
			t.Fatal("cannot write the file", err)
		}
		for _, keys := range [][]age.Identity{nil, {key}} {
			m, err := decode(bytes.NewReader(file.Bytes()), keys, manifestName)
			if err == nil {
				use(m)
			} else if !strings.Contains(err.Error(), manifestName) {
				t.Errorf("the error does not name the file: %v", err)
			}
		}
	})
}

func use(m *catalog.Manifest) {
	c := catalog.New([]target.Entry{{Name: backupName}, {Name: manifestName}, {Name: target.VolumeFileName("whole", began, true)}})
	c.SetManifest(c.Backups[0], m)
	c.Garbage(catalog.Retention{Cluster: cluster, Keep: backupplan.Keep{Last: 1}})
	_, _ = c.Choose(cluster, began.Add(time.Minute))
	versions := c.Versions(nil)
	for _, v := range m.Volumes {
		for _, inconsistent := range []bool{false, true} {
			c.Source(c.Backups[0], v.Item, m.Items(), inconsistent)
			_, _, _ = c.Find(versions, catalog.Query{Of: v.Name, At: began, Inconsistent: inconsistent})
		}
	}
}
