package diskspace

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/bytesize"
)

type countingOwner struct {
	reserves Reserves
	asked    int
}

func (o *countingOwner) Reserves() Reserves  { return o.reserves }
func (o *countingOwner) Cached(uint64) int64 { return 1 << 60 }

func (o *countingOwner) Reserve(context.Context, uint64, int64) error {
	o.asked++
	return nil
}

func TestGuard(t *testing.T) {
	t.Setenv(SharedDiskVariable, "")
	dir := filepath.Join(t.TempDir(), "not", "created")
	disk, err := Measure(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, guard := range []*Guard{nil, {}} {
		if err := guard.Reserve(t.Context(), dir, disk.Size-min(disk.Size/10, 10<<30)+1<<20); !errors.Is(err, ErrFull) || guard.Monitors(dir) {
			t.Errorf("without an owner, a write into the last tenth or the last 10 GiB: %v", err)
		}
	}
	guard, owner := new(Guard), &countingOwner{reserves: Reserves{disk.Device: 12345}}
	guard.SetOwner(owner)
	if available, err := guard.Available(dir); err != nil || available < 1<<59 {
		t.Errorf("with a large cache, %d bytes are available: %v", available, err)
	}
	if _, err := io.Copy(io.Discard, guard.Ahead(t.Context(), dir, bytes.NewReader(make([]byte, 40<<20)))); err != nil || owner.asked != 3 {
		t.Errorf("for 40 MiB the owner was asked %d times: %v", owner.asked, err)
	}
	environment := guard.Environ()
	name, value, _ := strings.Cut(environment[len(environment)-1], "=")
	t.Setenv(name, value)
	if got := InheritedReserves().Of(disk); got != 12345 {
		t.Errorf("a child process leaves %d bytes free", got)
	}
}

// docker system df has counted the holes of sparse files: https://github.com/moby/moby/issues/31944
func TestTallyCountsBlocksOnce(t *testing.T) {
	dir := t.TempDir()
	kept, data, sparse := filepath.Join(dir, "kept"), filepath.Join(dir, "kept", "data"), filepath.Join(dir, "sparse")
	err := errors.Join(os.Mkdir(kept, 0o700), os.WriteFile(data, bytes.Repeat([]byte("x"), 1<<20), 0o600), os.Link(data, filepath.Join(dir, "link")),
		os.WriteFile(sparse, nil, 0o600), os.Truncate(sparse, 1<<30), os.Symlink("/usr", filepath.Join(dir, "outside")))
	disk, measureErr := Measure(dir)
	if err := errors.Join(err, measureErr); err != nil {
		t.Fatal(err)
	}
	var tally Tally
	tally.Walk(t.Context(), kept, KeptVolumes)
	tally.Walk(t.Context(), dir, LocalVolumes)
	tally.Walk(t.Context(), filepath.Join(dir, "missing"), Store)
	sizes, sum := map[Kind]int64{}, int64(0)
	for _, use := range tally.Uses(disk) {
		sizes[use.Kind] = use.Bytes
		sum += use.Bytes
	}
	if sizes[KeptVolumes]>>19 != 2 || sizes[LocalVolumes] > 64<<10 || sum != disk.Size-disk.Free {
		t.Errorf("%v, on a disk with %d bytes in use", sizes, disk.Size-disk.Free)
	}
}

func TestReserveOfALargeDiskIsBounded(t *testing.T) {
	t.Setenv(SharedDiskVariable, "")
	for size, want := range map[int64]int64{1000 << 20: 100 << 20, 4 << 40: 10 << 30} {
		if got := Reserves(nil).Of(Usage{Size: size}); got != want {
			t.Errorf("a disk of %s keeps %s free, want %s", bytesize.Format(size), bytesize.Format(got), bytesize.Format(want))
		}
	}
}
