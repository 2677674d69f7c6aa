package migrations

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"shoal/internal/atomicfile"
	"shoal/peer/host/datadir"
)

// directoryStep only adds files, so that the last release still starts after a rollback. It checks whether it is needed.
type directoryStep struct {
	// what completes "cannot …".
	what string
	run  func(datadir.Dir) error
}

var directorySteps = []directoryStep{
	{"record the node's memory reserve", markReserve},
}

// DataDirectory migrates the data directory of a full peer, a guest or a witness. The caller has exclusive use of the directory, and has not
// opened the node yet. After an error the peer must not start, because it would misread the directory. The next call continues.
func DataDirectory(dir datadir.Dir) error {
	for _, step := range directorySteps {
		if err := step.run(dir); err != nil {
			return fmt.Errorf("cannot %s in %s: %w", step.what, dir, err)
		}
	}
	return nil
}

// largeReserve marks a node that first ran under 0.4 or later.
const largeReserve datadir.Mark = "node/large-reserve"

// markReserve lets a node that first ran before 0.4 keep its default memory reserve of 100 MiB. The node may be full, and with a larger reserve
// its pods would not fit again after a reboot or a rollout.
//
// Only the lack of largeReserve identifies such a node. So a node that has never run gets that marker here.
func markReserve(dir datadir.Dir) error {
	for _, mark := range []datadir.Mark{datadir.Witness, largeReserve, datadir.SmallReserve} {
		if has, err := dir.Has(mark); err != nil || has {
			return err
		}
	}
	mark := datadir.SmallReserve
	if _, err := os.Stat(filepath.Join(dir.Node(), "pods")); errors.Is(err, fs.ErrNotExist) { // the node of every release creates it
		mark = largeReserve
	} else if err != nil {
		return err
	}
	if err := os.MkdirAll(dir.Node(), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(dir.Path(mark), nil, atomicfile.Volatile) // if a crash loses it, the next start chooses the small reserve
}
