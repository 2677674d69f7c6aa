package backups

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"time"

	"shoal/peer/backup/catalog"
	"shoal/peer/backup/recovery"
	"shoal/peer/backup/target"
	"shoal/peer/backup/volumefile"
	"shoal/peer/state/backupfile"
	"shoal/peer/wire/backupplan"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

// restorer does what the restore commands do with a location and a key.
type restorer struct {
	*cluster
	*recovery.Location
	storage *storage
}

func (c *cluster) restorerOf(place *location, key backupfile.Key) (restorer, error) {
	opened, err := recovery.Open(c.t.Context(), volumefile.Reader{Place: place, Key: key})
	return restorer{c, opened, place.storage}, err
}

// restorer returns a restorer for a snapshot of the location, with a healthy connection.
func (c *cluster) restorer() restorer {
	return must(c.restorerOf(c.place.snapshot().reachedBy(healthy, 0), c.key))
}

// open reads a cluster backup. Its contents omit the pods that were created while it was written.
func (r restorer) open(b *recovery.Backup) (saved objects, contents *recovery.Contents, err error) {
	err = target.Read(r.t.Context(), r.Place, b.Name, func(file io.Reader) error {
		reader, err := backupfile.NewReader(file, r.Key)
		for err == nil {
			_, kvs, failed := reader.Next()
			err = failed
			if len(kvs) > 0 {
				r.locked(func() { saved = r.exported[must(strconv.Atoi(kvs[0].Key))-1] })
			}
		}
		if !errors.Is(err, io.EOF) || saved.records == nil {
			return fmt.Errorf("%s: %w", b.Name, err)
		}
		return nil
	})
	pods := slices.DeleteFunc(slices.Clone(saved.pods), func(p *pod) bool { return !p.switched[0].Before(b.Time) })
	contents = &recovery.Contents{Head: backupfile.Head{WithData: true}, Images: saved.images}
	for _, bound := range apiObjects(pods, b.Time).Inventory(func(string) *replvol.Record { return nil }, nil) {
		contents.Volumes = append(contents.Volumes, bound.Item)
	}
	return saved, contents, err
}

// check is `peer backup check`.
func (r restorer) check(b *recovery.Backup) error {
	_, contents, err := r.open(b)
	if err != nil {
		return err
	}
	items, err := b.Account(r.t.Context(), contents, true)
	if err != nil {
		return err
	}
	return b.Verdict(contents, items)
}

var lastNumber = regexp.MustCompile(`<(\d+)>\.$`)

// restore returns when the pod wrote the data of a chain. The result is cached while the chain's files are unchanged.
func (r restorer) restore(v *volume, chain *backupplan.Chain) (time.Time, error) {
	identity := fmt.Sprint(len(r.Key), len(r.storage.damaged))
	for _, file := range chain.Files {
		identity += fmt.Sprint(file.Name, r.storage.files[file.Name].version)
	}
	if written, known := r.restores[identity]; known {
		return written, nil
	}
	written, err := r.read(v, chain)
	if err == nil {
		r.restores[identity] = written
	}
	return written, err
}

// read reads a chain as a restore does.
func (r restorer) read(v *volume, chain *backupplan.Chain) (time.Time, error) {
	var merged bytes.Buffer
	number, begins := 0, false
	if v.kind == backupplan.Local {
		if err := r.MergeFiles(r.t.Context(), &merged, chain); err != nil {
			return time.Time{}, err
		}
		number = must(strconv.Atoi(string(lastNumber.FindSubmatch(merged.Bytes())[1])))
		begins = bytes.Contains(merged.Bytes(), []byte(beginning))
	} else {
		head, err := r.Describe(r.t.Context(), chain.Last())
		if err == nil {
			err = r.Merge(r.t.Context(), &merged, head)
		}
		if err != nil {
			return time.Time{}, err
		}
		stream := bufio.NewReader(&merged)
		must(0, errors.Join(disk.ReadHead(stream, head), disk.ReadExtents(stream, head.Size, func(x protocol.Extent, _ []byte) error {
			begins = begins || x == 0
			if number == 0 {
				number = int(x)
			}
			return nil
		})))
	}
	var restored content
	r.locked(func() { restored = r.contents[number-1] })
	if restored.volume != v.name || !begins {
		r.t.Fatalf("%s restores the data of %s; with its full backup: %t", chain.Last(), restored.volume, begins)
	}
	return restored.written, nil
}

// restored is the result of restoring a volume.
type restored struct {
	catalog.Source
	written time.Time
	err     error
}

// restoreAll is `peer backup restore-volume --all`. It checks what must hold for every restore: the volumes of a pod are from one instant, and no
// data is newer than its printed time.
func (r restorer) restoreAll(b *recovery.Backup, contents *recovery.Contents) map[*volume]restored {
	all := map[*volume]restored{}
	instants := map[*pod]time.Time{}
	for _, item := range contents.Volumes {
		v := r.volume(item.Volume)
		got := restored{Source: r.Catalog.Source(b.Backup, item, contents.Volumes, false)}
		got.err = errors.New(got.Reason)
		if got.Chain != nil {
			got.written, got.err = r.restore(v, got.Chain)
		}
		all[v] = got
		if got.err != nil {
			continue
		}
		if other, found := instants[v.pod]; found && !other.Equal(got.written) {
			r.t.Fatalf("%s restores the volumes of %s from different instants: %s and %s\n%s", b.Name, v.pod.name, other, got.written, r.manifests())
		}
		instants[v.pod] = got.written
		if typed(got.written).After(got.Time) {
			r.t.Fatalf("%s dates %s at %s, and restores data from %s", b.Name, v.name, got.Time, got.written)
		}
	}
	return all
}

// typed returns a time as it is after a user has copied it from a listing.
func typed(t time.Time) time.Time { return must(time.Parse(time.RFC3339, backupplan.Stamp(t))) }
