package consensustest

import (
	"io"
	"testing"
)

func TestDiskKeepsOnlySyncedWrites(t *testing.T) {
	// A digit is written, s syncs, c closes, and f fails the power.
	for steps, want := range map[string]string{"1fc": "", "1s2fc": "1", "1s2sfc": "12", "1s2cf": "1", "1s2fsc": "1", "1sf2sc": "1"} {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: %v", steps, err)
			}
		}
		disk := NewDisk()
		must(disk.Make("/log"))
		file, err := disk.FS().Create("/log/1.segment")
		must(err)
		must(disk.Make("/log")) // syncs the directory
		for _, step := range []byte(steps) {
			switch step {
			case 's':
				must(file.Sync())
			case 'c':
				must(file.Close())
			case 'f':
				disk.Fail()
			default:
				_, err := file.WriteAt([]byte{step}, int64(step-'1'))
				must(err)
			}
		}
		disk.Restore()
		file, err = disk.FS().Open("/log/1.segment")
		must(err)
		if got, err := io.ReadAll(file); err != nil || string(got) != want {
			t.Errorf("%s leaves %q, want %q: %v", steps, got, want, err)
		}
	}
}
