package logarchive

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// The files of a run. Numbers are decimal, and times are Unix nanoseconds.
//
//	CONTAINER.ATTEMPT.SEQ.ID.raw                   a log file as it was written
//	CONTAINER.ATTEMPT.SEQ.ID.FIRST.LAST.FLAGS.zst  the same bytes, compressed (block.go)
//	CONTAINER.ATTEMPT.SEQ.ID.trimmed               empty: the files up to this one were deleted by the retention
//	CONTAINER.ATTEMPT.TIME.CODE.FLAGS.exit         empty: the container's exit
//
// SEQ counts from 0. A number that is left out stands for files that were lost.

const tempSuffix = ".tmp"

// The flags of a compressed file. Bit N, for the stream with index N, says that the file ends within a line of that stream.
const (
	flagsOpen = 1<<len(streams) - 1
	// flagMixed says that some entry is partial or damaged.
	flagMixed = 4
)

// The flags of an exit.
const (
	flagOOMKilled = 1
	flagStopped   = 2
)

// segment is one log file.
type segment struct {
	seq int
	id  int64 // positive
	// first and last are the earliest and latest timestamp. Unless the file is compressed, they are those of its first entry and its last write.
	first, last int64
	compressed  bool
	flags       int64
	size        int64 // on disk
}

func (r *run) name(suffix string, numbers ...int64) string {
	name := fmt.Sprint(r.container, ".", r.attempt)
	for _, n := range numbers {
		name += "." + strconv.FormatInt(n, 10)
	}
	return name + "." + suffix
}

func (r *run) segmentName(s segment) string {
	if s.compressed {
		return r.name("zst", int64(s.seq), s.id, s.first, s.last, s.flags)
	}
	return r.name("raw", int64(s.seq), s.id)
}

func (r *run) trimmedName(s *segment) string { return r.name("trimmed", int64(s.seq), s.id) }

func (r *run) exitName() string {
	var flags int64
	if r.exit.OOMKilled {
		flags |= flagOOMKilled
	}
	if r.exit.Stopped {
		flags |= flagStopped
	}
	return r.name("exit", r.exit.Time.UnixNano(), int64(r.exit.Code), flags)
}

// numbersIn says how many numbers a name has after the attempt.
var numbersIn = map[string]int{"raw": 2, "zst": 5, "trimmed": 2, "exit": 3}

// addFile adds a file to the index. It ignores names that it does not know.
func (p *pod) addFile(path string) {
	parts := strings.Split(filepath.Base(path), ".")
	suffix := parts[len(parts)-1]
	if count := numbersIn[suffix]; count == 0 || len(parts) != count+3 {
		return
	}
	n := make([]int64, len(parts)-2)
	for i := range n {
		var err error
		if n[i], err = strconv.ParseInt(parts[i+1], 10, 64); err != nil {
			return
		}
	}
	r := p.run(parts[0], int(n[0]))
	s := segment{seq: int(n[1]), id: n[2]}
	switch suffix {
	case "exit":
		r.exit = &Exit{Time: time.Unix(0, n[1]), Code: int(n[2]), OOMKilled: n[3]&flagOOMKilled != 0, Stopped: n[3]&flagStopped != 0}
	case "trimmed":
		if r.trimmed == nil || s.seq > r.trimmed.seq {
			r.trimmed = &s
		}
	case "raw":
		found, _ := inspect(path) // a query reports a file that cannot be read
		r.segments = append(r.segments, segment{seq: s.seq, id: s.id, first: found.first, last: found.last, size: found.size})
	case "zst":
		s = segment{seq: s.seq, id: s.id, first: n[3], last: n[4], flags: n[5], compressed: true}
		if info, err := os.Stat(path); err == nil {
			s.size = info.Size()
		}
		r.segments = append(r.segments, s)
	}
}
