// Package manifest reads and writes the file that completes a backup, and takes the inventory of the claims that the file accounts for.
//
// The file is one line of JSON, the index, and then the [catalog.Manifest] as a file of package sealed. The index lets the retention decide
// without a key. It has only what the names of the files show too: no claim, node or reason.
package manifest

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"

	"filippo.io/age"

	"shoal/peer/backup/catalog"
	"shoal/peer/backup/integrity"
	"shoal/peer/backup/sealed"
	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

type index struct {
	Format int `json:"format"`
	// Files has the sizes of the files of local volumes and images.
	Files   map[string]int64 `json:"files"`
	Volumes []catalog.Volume `json:"volumes,omitempty"`
	Sets    bool             `json:"sets,omitempty"`
	// CRC is the last field, and covers the line up to crcField.
	CRC *uint32 `json:"crc,omitempty"`
}

const crcField = `,"crc":`

// isIntact reports whether the line from which the index was decoded matches its checksum.
func (i index) isIntact(line []byte) bool {
	end := bytes.LastIndex(line, []byte(crcField))
	return i.predatesChecksums() || end >= 0 && crc32.ChecksumIEEE(line[:end]) == *i.CRC
}

func indexOf(m *catalog.Manifest) index {
	readable := index{Format: sealed.Format, Files: map[string]int64{}, Sets: m.Sets}
	maps.Copy(readable.Files, m.Files)
	for _, v := range m.Volumes {
		strip := func(chain *backupplan.Chain) *backupplan.Chain {
			if chain == nil {
				return nil
			}
			stripped := &backupplan.Chain{Time: chain.Time}
			for _, file := range chain.Files {
				stripped.Files = append(stripped.Files, backupplan.Stored{Name: file.Name, Size: file.Size})
				if v.Kind == backupplan.Local {
					readable.Files[file.Name] = file.Size
				}
			}
			return stripped
		}
		if v.Outcome != backupplan.LeftOut {
			item := backupplan.Item{Kind: v.Kind, Volume: v.Volume, Set: v.Set, Outcome: v.Outcome}
			readable.Volumes = append(readable.Volumes, catalog.Volume{Item: item, Backup: strip(v.Backup), Inconsistent: strip(v.Inconsistent)})
		}
	}
	return readable
}

// Put stores a manifest. A complete one takes the place of the incomplete one of an earlier attempt.
func Put(ctx context.Context, place target.Depot, m *catalog.Manifest, keys string) (backupplan.Stored, error) {
	incomplete := target.ManifestName(m.Backup, backupplan.Incomplete)
	name := incomplete
	if len(backupplan.With(m.Items(), backupplan.Failed)) == 0 {
		name = target.ManifestName(m.Backup, backupplan.Complete)
	}
	stored, err := integrity.Put(ctx, place, name, 0, func(to io.Writer) error { return encode(to, m, keys, name) })
	if err == nil && name != incomplete {
		_ = place.Remove(ctx, incomplete) // the keys may lack the permission, and readers prefer the complete one
	}
	return stored, err
}

func encode(to io.Writer, m *catalog.Manifest, keys, name string) error {
	line, err := json.Marshal(indexOf(m))
	if err != nil {
		return err
	}
	line = bytes.TrimSuffix(line, []byte("}"))
	if _, err := fmt.Fprintf(to, "%s%s%d}\n", line, crcField, crc32.ChecksumIEEE(line)); err != nil {
		return err
	}
	contents, err := sealed.NewWriter(to, keys, name)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(contents).Encode(m), contents.Close())
}

// Read decrypts a manifest. Without a key it returns what the index has.
func Read(ctx context.Context, place target.Depot, key []age.Identity, name string) (m *catalog.Manifest, err error) {
	err = target.Read(ctx, place, name, func(file io.Reader) (err error) {
		m, err = decode(file, key, name)
		return err
	})
	return m, err
}

// maxSize bounds each part of a manifest.
const maxSize = 256 << 20

func decode(file io.Reader, key []age.Identity, name string) (*catalog.Manifest, error) {
	rest := bufio.NewReader(io.LimitReader(file, 2*maxSize))
	var readable index
	line, err := rest.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &readable)
	}
	switch {
	case readable.Format > sealed.Format:
		return nil, fmt.Errorf("backup file %s has format %d, and this version reads format %d: use a newer version",
			name, readable.Format, sealed.Format)
	case err != nil:
		return nil, fmt.Errorf("backup file %s is truncated or damaged: %w", name, err)
	case readable.Format < 1 || readable.Files == nil:
		return nil, fmt.Errorf("backup file %s is damaged, or not a manifest", name)
	case len(key) == 0 && !readable.isIntact(line): // the retention would delete a file whose name is damaged; a restore needs no such name
		return nil, fmt.Errorf("backup file %s is damaged: its index does not match its checksum", name)
	}
	m := &catalog.Manifest{Volumes: readable.Volumes, Sets: readable.Sets}
	if len(key) > 0 {
		m = &catalog.Manifest{}
		err = sealed.Read(rest, key, name, func(contents io.Reader) error {
			text, err := io.ReadAll(io.LimitReader(contents, maxSize))
			if err != nil {
				return err
			}
			if err := json.Unmarshal(text, m); err != nil {
				return fmt.Errorf("backup file %s is damaged: %w", name, err)
			}
			return nil
		})
	}
	if err != nil {
		return nil, err
	}
	for _, v := range m.Volumes {
		if slices.ContainsFunc(v.Chains(), func(chain *backupplan.Chain) bool { return len(chain.Files) == 0 }) {
			return nil, fmt.Errorf("backup file %s is damaged: it names no files for volume %s", name, v.Volume)
		}
	}
	m.Files = readable.Files
	return m, nil
}
