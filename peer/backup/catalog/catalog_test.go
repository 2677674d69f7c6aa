package catalog

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// These tests have the layouts that released versions wrote. Package sim/backups tests what this version writes.

const ours = "0123456789abcdef"

func minute(n int) time.Time { return time.Date(2030, 1, 1, 0, n, 0, 0, time.UTC) }

// listing is a location that a test fills.
type listing struct {
	entries   []target.Entry
	heads     map[string]Head
	manifests map[string]*Manifest
}

func newListing() *listing {
	return &listing{heads: map[string]Head{}, manifests: map[string]*Manifest{}}
}

func (l *listing) add(name string) backupplan.Stored {
	l.entries = append(l.entries, target.Entry{Name: name, Size: 1})
	return backupplan.Stored{Name: name, Size: 1}
}

// backup adds a cluster backup, with volumes also a manifest of version 0.4.
func (l *listing) backup(at int, volumes ...Volume) {
	name := l.add(target.NameFor(ours, minute(at))).Name
	if len(volumes) == 0 {
		return
	}
	m := &Manifest{Volumes: volumes}
	state := backupplan.Complete
	if len(backupplan.With(m.Items(), backupplan.Failed)) > 0 {
		state = backupplan.Incomplete
	}
	l.add(target.ManifestName(name, state))
	l.manifests[name] = m
}

// replicated adds a chain with a file at each of some minutes, and returns the last as a manifest of version 0.4 has it.
func (l *listing) replicated(volume string, head Head, minutes ...int) (v Volume) {
	for i, at := range minutes {
		file := l.add(target.VolumeFileName(volume, minute(at), i == 0))
		l.heads[file.Name] = head
		head.After = file.Name
		v.Backup = &backupplan.Chain{Time: minute(at), Files: []backupplan.Stored{file}}
	}
	v.Item = backupplan.Item{Name: head.Claim, Kind: backupplan.Replicated, Volume: volume, Outcome: backupplan.Saved}
	return v
}

func (l *listing) local(volume string, at int) Volume {
	file := l.add(target.FilesStem(ours, volume, minute(at)) + ".tree")
	return Volume{
		Item:   backupplan.Item{Name: "ns/" + volume, Kind: backupplan.Local, Volume: volume, Outcome: backupplan.Saved},
		Backup: &backupplan.Chain{Time: minute(at), Files: []backupplan.Stored{file}},
	}
}

func (l *listing) catalog() *Catalog {
	c := New(l.entries)
	for _, b := range c.Backups {
		if m := l.manifests[b.Name]; m != nil {
			c.SetManifest(b, m)
		}
	}
	return c
}

func (l *listing) find(of string, at time.Time) string {
	c := l.catalog()
	v, _, err := c.Find(c.Versions(l.heads), Query{Of: of, At: at})
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(v.Volume.Volume, " at ", v.Time.Minute())
}

// sources returns the minute and the outcome of each volume in the restore of the newest backup.
func (l *listing) sources(items ...backupplan.Item) (all []string) {
	c := l.catalog()
	for _, item := range items {
		s := c.Source(c.Backups[len(c.Backups)-1], item, items, false)
		all = append(all, fmt.Sprint(s.Time.Minute(), " ", s.Outcome))
	}
	return all
}

func TestFindTakesTheBackupsOfTheRightVolume(t *testing.T) {
	l := newListing()
	l.replicated("first", Head{Claim: "ns/data"}, 1, 2, 3)
	l.replicated("first", Head{Claim: "ns/data", Released: true}, 7)
	l.replicated("second", Head{Claim: "ns/new"}, 2)
	l.replicated("second", Head{Claim: "ns/data"}, 5)
	for _, c := range []struct {
		of   string
		at   time.Time
		want string
	}{
		{"ns/data", minute(4), "first at 3"}, {"ns/data", minute(9), "second at 5"}, {"ns/new", time.Time{}, "second at 2"},
		{"first", time.Time{}, "first at 7"}, {"first", minute(2), "first at 2"}, {"ns/data", time.Time{}, "has had 2 volumes"},
		{"ns/data", minute(0), "oldest backup of ns/data"}, {"ns/none", time.Time{}, "no backup of ns/none"},
	} {
		if got := l.find(c.of, c.at); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
	l.entries = l.entries[1:]
	for _, v := range l.catalog().Versions(l.heads) {
		if (v.Problem != "") != (v.Volume.Volume == "first" && !v.Released) {
			t.Errorf("without the first full backup: %+v", v)
		}
	}
}

func TestBackupsWithoutManifests(t *testing.T) {
	l := newListing()
	l.backup(10)
	l.backup(20)
	data := l.replicated("data", Head{Claim: "ns/data", Group: []string{"ns/wal"}}, 12, 22).Item
	wal := l.replicated("wal", Head{Claim: "ns/wal", Group: []string{"ns/data"}}, 12).Item
	if got := l.sources(data); !slices.Equal(got, []string{"22 saved"}) {
		t.Errorf("alone: %q", got)
	}
	data.Set = "pod"
	wal.Set = "pod"
	if got := l.sources(data, wal); !slices.Equal(got, []string{"12 failed", "12 failed"}) {
		t.Errorf("with a volume that has failed: %q", got)
	}
	for at, want := range map[time.Time]string{
		{}: "data at 12", minute(10): "data at 12", minute(11): "after --at", minute(22): "only with --allow inconsistent",
	} {
		if got := l.find("ns/data", at); !strings.Contains(got, want) {
			t.Errorf("--at %s: %s", at, got)
		}
	}
	for at, want := range map[int]int{20: 20, 21: 10, 22: 20, 30: 20, 12: 10} {
		if b, err := l.catalog().Choose(ours, minute(at)); err != nil || !b.Time.Equal(minute(want)) {
			t.Errorf("--at minute %d: %+v, %v", at, b, err)
		}
	}
	if b, err := l.catalog().Choose(ours, minute(11)); err == nil || !strings.Contains(err.Error(), "pass --at 2030-01-01T00:10:00Z") {
		t.Errorf("before the first data: %+v, %v", b, err)
	}
}

func TestManifestsWithoutSets(t *testing.T) {
	l := newListing()
	data := l.local("data", 12)
	wal := l.replicated("wal", Head{Claim: "ns/wal"}, 11, 13)
	l.backup(10, data, wal)
	if got := l.find("ns/wal", data.Backup.Time); got != "wal at 13" {
		t.Errorf("the time of the local volume selects %s, which is from before the pause", got)
	}
	data.Outcome = backupplan.Failed
	l.backup(20, data, l.replicated("wal", Head{Claim: "ns/wal"}, 21))
	items := []backupplan.Item{
		{Kind: backupplan.Local, Volume: "data", Set: "pod"}, {Kind: backupplan.Replicated, Volume: "wal", Set: "pod"},
	}
	if got := l.sources(items...); !slices.Equal(got, []string{"12 failed", "13 failed"}) {
		t.Errorf("the pod is restored from %q", got)
	}
	// A restored cluster has named the backup before the restored one.
	newest := l.local("data", 31)
	l.backup(30, newest)
	l.backup(40, data)
	if got := l.sources(backupplan.Item{Kind: backupplan.Local, Volume: "data"}); !slices.Equal(got, []string{"31 failed"}) {
		t.Errorf("the volume is restored from %q", got)
	}
}

func TestRetentionOfReplicatedVolumesWithoutManifests(t *testing.T) {
	for keep, want := range map[int]string{4: "map[foreign:4 gone:4 live:4]", 2: "map[foreign:4 gone:2 live:2]"} {
		l := newListing()
		for volume, cluster := range map[string]string{"live": ours, "gone": ours, "foreign": "theirs"} {
			l.replicated(volume, Head{}, 1, 11)
			l.replicated(volume, Head{}, 15, 31)
			l.add(target.OwnerName(volume, cluster))
		}
		for _, at := range []int{0, 10, 20, 30} {
			l.backup(at)
		}
		c := l.catalog()
		garbage := c.Garbage(Retention{Cluster: ours, Keep: backupplan.Keep{Last: keep}, LastBackup: isLive})
		counts := map[string]int{}
		for _, file := range c.VolumeFiles() {
			if !slices.Contains(garbage, file.Name) {
				counts[file.Volume]++
			}
		}
		if fmt.Sprint(counts) != want {
			t.Errorf("with %d backups it keeps %v", keep, counts)
		}
	}
}

func isLive(volume string) (time.Time, bool) { return minute(31), volume == "live" }

func TestDeletedVolumeExpiresWithItsNotes(t *testing.T) {
	l := newListing()
	l.replicated("gone", Head{}, 1, 11)
	l.add("volume-gone-20300101T001500.000Z.deleted")
	l.add(target.OwnerName("gone", ours))
	l.backup(20, l.local("data", 21))
	c := l.catalog()
	c.Backups[0].Manifest.Sets = true
	garbage := c.Garbage(Retention{Cluster: ours, Keep: backupplan.Keep{Last: 1}, LastBackup: isLive})
	if want := []string{l.entries[1].Name, l.entries[0].Name, l.entries[2].Name, l.entries[3].Name}; !slices.Equal(garbage, want) {
		t.Errorf("it removes %q, want %q", garbage, want)
	}
}

// Version 0.4 wrote the size 0 for a blob. Such a backup is intact while the blob exists, and so displaces an older one.
func TestBlobWithoutASizeIsIntact(t *testing.T) {
	for _, exists := range []bool{true, false} {
		l := newListing()
		l.backup(10, l.local("data", 11))
		l.backup(20, l.local("data", 21))
		blob := target.BlobName(ours, "keys", "sha256:ab")
		l.manifests[target.NameFor(ours, minute(20))].Files = map[string]int64{blob: 0}
		if exists {
			l.add(blob)
		}
		garbage := l.catalog().Garbage(Retention{Cluster: ours, Keep: backupplan.Keep{Last: 1}, LastBackup: isLive})
		if slices.Contains(garbage, target.NameFor(ours, minute(10))) != exists || slices.Contains(garbage, blob) {
			t.Errorf("the blob exists: %t; the retention removes %q", exists, garbage)
		}
	}
}

func TestLocationOfSeveralClusters(t *testing.T) {
	l := newListing()
	if _, err := l.catalog().Cluster(); err == nil {
		t.Error("an empty location has a cluster")
	}
	l.backup(1)
	l.add(target.NameFor("theirs", minute(2)))
	if _, err := l.catalog().Cluster(); err == nil || !strings.Contains(err.Error(), "several clusters") {
		t.Errorf("two clusters: %v", err)
	}
	if b, err := l.catalog().Choose(ours, time.Time{}); err != nil || b.Cluster != ours {
		t.Errorf("%+v, %v", b, err)
	}
}

func TestSetThatWasDeletedDuringABackup(t *testing.T) {
	l := newListing()
	data := l.replicated("data", Head{Claim: "ns/data"}, 11)
	wal := l.replicated("wal", Head{Claim: "ns/wal"}, 12)
	data.Set = "pod"
	wal.Set = "pod"
	l.backup(10, data, wal)
	l.replicated("data", Head{Claim: "ns/data"}, 21)
	l.replicated("wal", Head{Claim: "ns/wal"}, 22)
	l.backup(20, l.local("other", 23))
	for _, m := range l.manifests {
		m.Sets = true
	}
	data.Set = ""
	wal.Set = ""
	if got := l.sources(data.Item, wal.Item); !slices.Equal(got, []string{"11 failed", "12 failed"}) {
		t.Errorf("the set is restored from %q", got)
	}
	if got := l.find("ns/data", minute(20)); got != "data at 11" {
		t.Errorf("one claim is restored from %s", got)
	}
}

func TestOvertakingBackupSelectsOneVersionEverywhere(t *testing.T) {
	l := newListing()
	l.backup(0, l.local("data", 1))
	data := l.local("data", 25)
	l.backup(10, data)
	l.backup(20)
	if all, one := l.sources(data.Item), l.find("ns/data", minute(20)); all[0] != "25 failed" || one != "data at 25" {
		t.Errorf("the cluster gets %q, and the claim %q", all, one)
	}
}

func TestFindNamesAFailedBackupFromTheSecondOfTheLastCapture(t *testing.T) {
	l := newListing()
	data := l.local("data", 10)
	data.Backup.Time = minute(10).Add(84 * time.Millisecond)
	l.backup(9, data)
	failed := Volume{Item: data.Item}
	failed.Outcome = backupplan.Failed
	l.backup(10, failed)
	c := l.catalog()
	_, notes, err := c.Find(c.Versions(l.heads), Query{Of: "ns/data"})
	if err != nil || len(notes) != 1 || !strings.Contains(notes[0], c.Backups[1].Name+" is not used") {
		t.Errorf("notes %q, error %v", notes, err)
	}
}

func TestSetThatWasUploadedAfterItsManifest(t *testing.T) {
	l := newListing()
	volumes := []Volume{l.replicated("data", Head{Claim: "ns/data"}, 11, 12), l.replicated("wal", Head{Claim: "ns/wal"}, 12)}
	volumes[0].Inconsistent = volumes[0].Backup
	for i := range volumes {
		volumes[i].Set = "pod"
		volumes[i].Outcome = backupplan.Failed
		volumes[i].Backup = nil
	}
	l.backup(10, volumes...)
	l.manifests[target.NameFor(ours, minute(10))].Sets = true
	for _, at := range []time.Time{{}, minute(10)} {
		if got := l.find("ns/data", at) + ", " + l.find("ns/wal", at); got != "data at 12, wal at 12" {
			t.Errorf("--at %s: %s", at, got)
		}
	}
}
