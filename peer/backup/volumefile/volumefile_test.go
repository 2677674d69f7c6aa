package volumefile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/s3server"
	"shoal/peer/backup/backupkey"
	"shoal/peer/backup/target"
	"shoal/peer/state/backupfile"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func hour(n int) time.Time { return time.Date(2030, 1, 1, n, 0, 0, 0, time.UTC) }

// store is a backup location with its keys.
type store struct {
	Reader
	lock backupfile.Lock
}

func newStore(t *testing.T, address string) store {
	parsed, err := target.ParseAddress(address)
	must(t, err)
	place, err := target.Open(parsed, target.Credentials{AccessKey: s3server.AccessKey, SecretKey: s3server.SecretKey})
	must(t, err)
	secret, public, err := backupkey.New()
	must(t, err)
	lock, err := backupfile.PublicLock(public)
	must(t, err)
	key, err := backupfile.SecretKey(secret)
	must(t, err)
	return store{Reader{place, key}, lock}
}

func directoryAndBucket(t *testing.T) []store {
	return []store{newStore(t, t.TempDir()), newStore(t, "s3://backups/cluster?endpoint=http://"+s3server.Start(t, "backups").Address)}
}

// chain writes a file for each text, an hour apart. Each letter is an extent: a dot is unchanged, and 0 is discarded.
func (s store) chain(t *testing.T, head Head, texts ...string) (state replvol.Backup) {
	for _, text := range texts {
		var export bytes.Buffer
		must(t, disk.WriteHead(&export, disk.Head{Size: int64(len(text)) << 20}))
		for x, letter := range []byte(text) {
			if data := bytes.Repeat([]byte{letter}, 1<<20); letter == '0' {
				must(t, disk.WriteExtent(&export, protocol.Extent(x), protocol.Hole(1<<20)))
			} else if letter != '.' {
				must(t, disk.WriteExtent(&export, protocol.Extent(x), data))
			}
		}
		must(t, disk.WriteEnd(&export))
		file, _, err := Put(t.Context(), s.Place, s.lock, head, &export)
		must(t, err)
		state.Add(file, head.After == "")
		head.After, head.Time = file.Name, head.Time.Add(time.Hour)
	}
	return state
}

func (s store) restore(t *testing.T, name string) (string, error) {
	head, err := s.Head(t.Context(), name)
	if err != nil {
		return "", err
	}
	var merged bytes.Buffer
	failed, stream := s.Merge(t.Context(), &merged, head), bufio.NewReader(&merged)
	must(t, disk.ReadHead(stream, head))
	text := bytes.Repeat([]byte{'0'}, int(head.Size>>20))
	err = disk.ReadExtents(stream, head.Size, func(x protocol.Extent, data []byte) error { text[x] = max(data[0], '0'); return nil })
	if (failed == nil) != (err == nil) {
		t.Errorf("Merge returns %v, and its reader %v", failed, err)
	}
	return string(text), failed
}

func (s store) broken(t *testing.T, state replvol.Backup, readAll bool) string {
	files, err := List(t.Context(), s.Place, "v")
	must(t, err)
	state, err = Check{Place: s.Place, ReadAll: readAll, Progress: func() {}}.Run(t.Context(), files, state)
	must(t, err)
	return state.Broken
}

func TestMergeRestoresEveryPointInTime(t *testing.T) {
	for _, s := range directoryAndBucket(t) {
		state := s.chain(t, Head{Volume: "v", Time: hour(0)}, "abc.", ".d0.", "e....f") // the volume grows within the chain
		s.chain(t, Head{Volume: "v-2", Time: hour(0)}, "x")
		files, err := List(t.Context(), s.Place, "v")
		if must(t, err); len(files) != 3 || !files[0].Full || files[1].Full {
			t.Fatalf("%+v", files)
		}
		for n, want := range []string{"abc0", "ad00", "ed000f"} {
			if got, err := s.restore(t, files[n].Name); got != want || err != nil {
				t.Errorf("%s: %s, %v", files[n].Name, got, err)
			}
		}
		if broken := s.broken(t, state, false) + s.broken(t, state, true); broken != "" {
			t.Error(broken)
		}
	}
}

func TestChainWithABadFileIsReported(t *testing.T) {
	dir := t.TempDir()
	s, stranger := newStore(t, dir), newStore(t, t.TempDir())
	state := s.chain(t, Head{Volume: "v", Time: hour(0)}, "abc", ".d.", "e..")
	read := func(s store, name string) []byte {
		file, err := s.Place.Open(t.Context(), name)
		must(t, err)
		defer file.Close()
		var content bytes.Buffer
		_, err = content.ReadFrom(file)
		must(t, err)
		return content.Bytes()
	}
	otherVolume := read(s, s.chain(t, Head{Volume: "w", Time: hour(0)}, "xyz").File)
	otherKey := read(stranger, stranger.chain(t, Head{Volume: "v", Time: hour(0)}, "abc").File)
	for _, file := range state.Chain {
		path, intact := filepath.Join(dir, file.Name), read(s, file.Name)
		flipped := bytes.Clone(intact)
		flipped[len(flipped)-20] ^= 1
		for _, c := range []struct {
			content []byte
			cause   string
		}{
			{nil, "is missing"}, {[]byte{}, "truncated"}, {intact[:len(intact)-1], "truncated"}, {flipped, "damaged"},
			{append(bytes.Clone(intact), 0), "damaged"}, {otherVolume, "contains another backup"}, {otherKey, "another key"},
		} {
			must(t, errors.Join(os.WriteFile(path, c.content, 0o600), os.Chtimes(path, hour(9), hour(9))))
			if c.content == nil {
				must(t, os.Remove(path))
			}
			if _, err := s.restore(t, state.File); err == nil || !strings.Contains(err.Error(), file.Name) ||
				!strings.Contains(err.Error(), c.cause) {
				t.Errorf("%s, %s: the restore says %v", file.Name, c.cause, err)
			}
			if broken := s.broken(t, state, false); !strings.Contains(broken, file.Name) {
				t.Errorf("%s, %s: the check without a key says %q", file.Name, c.cause, broken)
			}
		}
		must(t, os.WriteFile(path, intact, 0o600))
		if broken := s.broken(t, state, false); broken != "" {
			t.Errorf("a file that was put back: %s", broken)
		}
	}
}

func TestCheckFindsSilentDamageAndGapsInReleasedChains(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir)
	state := s.chain(t, Head{Volume: "v", Time: hour(0)}, "abc", ".d.", "e..")
	path := filepath.Join(dir, state.Chain[1].Name)
	before, err := os.Stat(path)
	must(t, err)
	must(t, errors.Join(os.WriteFile(path, make([]byte, before.Size()), 0o600), os.Chtimes(path, time.Time{}, before.ModTime())))
	files, err := List(t.Context(), s.Place, "v")
	must(t, err)
	state, err = Check{Place: s.Place, ReadAll: true, Progress: func() {}}.Run(t.Context(), files, state)
	if later := s.broken(t, state, false); err != nil || !strings.Contains(state.Broken, "checksum") || later != state.Broken {
		t.Errorf("silent damage: %q, at the next check %q, %v", state.Broken, later, err)
	}
	state.Chain = nil
	complete := s.broken(t, state, false)
	must(t, os.Remove(path))
	if gap := s.broken(t, state, false); complete != "" || !strings.Contains(gap, "is missing") {
		t.Errorf("a chain of version 0.2: %q when complete, %q with a gap", complete, gap)
	}
}

func TestFindTakesTheBackupsOfTheRightVolume(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir)
	first := s.chain(t, Head{Volume: "first", Claim: "ns/data", Time: hour(1)}, "a", "b", "c")
	s.chain(t, Head{Volume: "first", Claim: "ns/data", Released: true, Time: hour(7)}, "c")
	s.chain(t, Head{Volume: "second", Claim: "ns/new", Time: hour(2)}, "x")
	s.chain(t, Head{Volume: "second", Claim: "ns/data", Time: hour(5)}, "y")
	for _, c := range []struct {
		of   string
		at   time.Time
		want string
	}{
		{"ns/data", hour(4), "first at 3"}, {"ns/data", hour(9), "second at 5"}, {"ns/new", time.Time{}, "second at 2"},
		{"first", time.Time{}, "first at 7"}, {"first", hour(2), "first at 2"}, {"ns/data", time.Time{}, "has had 2 volumes"},
		{"ns/data", hour(0), "oldest backup of ns/data"}, {"ns/none", time.Time{}, "no backup of ns/none"},
	} {
		file, err := s.Find(t.Context(), c.of, c.at)
		got := fmt.Sprint(file.Volume, " at ", file.Time.Hour())
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
	must(t, os.Remove(filepath.Join(dir, first.Chain[0].Name)))
	all, err := s.Catalog(t.Context())
	must(t, err)
	for _, b := range all {
		if (b.Problem != nil) != (b.Volume == "first" && !b.Released) {
			t.Errorf("%+v", b)
		}
	}
}

func TestPruneFollowsTheClusterBackups(t *testing.T) {
	for _, s := range directoryAndBucket(t) {
		for volume, cluster := range map[string]string{"live": "ours", "gone": "ours", "back": "ours", "foreign": "theirs"} {
			s.chain(t, Head{Volume: volume, Time: hour(0)}, "a", "b")
			s.chain(t, Head{Volume: volume, Time: hour(2)}, "c", "d")
			must(t, MarkOwner(t.Context(), s.Place, volume, cluster))
		}
		for _, c := range []struct {
			oldest, now  int
			exists, want string
		}{
			{1, 5, "live", "map[back:4 foreign:4 gone:4 live:4]"},
			{4, 6, "live back", "map[back:2 foreign:4 gone:2 live:2]"}, // the oldest cluster backup still has the deleted volume
			{6, 7, "live", "map[back:2 foreign:4 live:2]"},
			{20, 21, "live", "map[foreign:4 live:2]"},
		} {
			exists := func(volume string) bool { return strings.Contains(c.exists, volume) }
			must(t, Retention{Cluster: "ours", Oldest: hour(c.oldest), Now: hour(c.now), Exists: exists}.Prune(t.Context(), s.Place))
			files, err := List(t.Context(), s.Place, "")
			must(t, err)
			counts := map[string]int{}
			for _, f := range files {
				counts[f.Volume]++
			}
			if fmt.Sprint(counts) != c.want {
				t.Errorf("%+v: %v", c, counts)
			}
		}
		if left, err := s.Place.Files(t.Context(), prefix+"gone"); err != nil || len(left) > 0 {
			t.Errorf("left of a deleted volume: %v, %v", left, err)
		}
	}
}

func TestHeadWithAHugeClaimStaysReadable(t *testing.T) {
	s, claim := newStore(t, t.TempDir()), &corev1.PersistentVolumeClaim{}
	claim.Labels, claim.Annotations = map[string]string{"app": "db"}, map[string]string{"note": strings.Repeat("x", 200<<10)}
	head, err := s.Head(t.Context(), s.chain(t, Head{Volume: "v", Time: hour(0), Manifest: claim}, "a").File)
	if must(t, err); head.Manifest.Labels["app"] != "db" {
		t.Errorf("%+v", head)
	}
}
