package writetrace

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"

	"golang.org/x/sys/unix"
)

// effect is what an event means for a file.
type effect int

const (
	writes   effect = iota // a range has been written
	rewrites               // any part may have changed
	obscures               // any part may change from now on: the event precedes the change, or there are no further events
)

type event struct {
	effect effect
	device uint32
	inode  uint64
	Range
}

// tracepoint describes one source of events.
type tracepoint struct {
	name   string
	effect effect
	// length names the field with the length of a write. The field pos is its beginning, or with posIsEnd its end.
	length   string
	posIsEnd bool
	// flag, if set, must be in the field flags.
	flag uint64
	// instead is used on kernels without this tracepoint.
	instead *tracepoint

	id     uint64
	fields map[string]field
}

type field struct{ offset, size int }

// iomapWrite is IOMAP_WRITE of linux/iomap.h.
const iomapWrite = 1

// tracepoints cover every way to change the contents of a file on ext4, except mappings. Those for writes fire after the data is in the file.
var tracepoints = []tracepoint{
	{name: "ext4/ext4_da_write_end", length: "len"},
	{name: "ext4/ext4_write_end", length: "len"},
	{name: "ext4/ext4_journalled_write_end", length: "len"},
	{ // since Linux 6.4; it also reports direct reads
		name: "iomap/iomap_dio_complete", length: "ret", posIsEnd: true,
		instead: &tracepoint{name: "iomap/iomap_iter", effect: obscures, flag: iomapWrite},
	},
	{name: "ext4/ext4_truncate_exit", effect: rewrites},
	{name: "ext4/ext4_punch_hole", effect: obscures},
	{name: "ext4/ext4_zero_range", effect: obscures},
	{name: "ext4/ext4_collapse_range", effect: obscures},
	{name: "ext4/ext4_insert_range", effect: obscures},
}

// findTracepoints reads the layouts from a mount of tracefs that is attached nowhere. It returns the tracepoints by their IDs.
func findTracepoints() (map[uint64]*tracepoint, error) {
	system, err := unix.Fsopen("tracefs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("open tracefs: %w", err)
	}
	defer unix.Close(system)
	if err := unix.FsconfigCreate(system); err != nil {
		return nil, fmt.Errorf("open tracefs: %w", err)
	}
	root, err := unix.Fsmount(system, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY)
	if err != nil {
		return nil, fmt.Errorf("mount tracefs: %w", err)
	}
	defer unix.Close(root)
	found := map[uint64]*tracepoint{}
	for _, point := range tracepoints {
		err := point.readFormat(root)
		if err != nil && point.instead != nil {
			point = *point.instead
			err = point.readFormat(root)
		}
		if err != nil {
			return nil, fmt.Errorf("tracepoint %s: %w", point.name, err)
		}
		found[point.id] = &point
	}
	return found, nil
}

var (
	idLine    = regexp.MustCompile(`(?m)^ID: (\d+)$`)
	fieldLine = regexp.MustCompile(`field:[^;]* (\w+);\s*offset:(\d+);\s*size:([48]);`)
)

// readFormat reads the file that https://docs.kernel.org/trace/events.html#event-formats describes.
func (p *tracepoint) readFormat(tracefs int) error {
	fd, err := unix.Openat(tracefs, "events/"+p.name+"/format", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), p.name)
	defer file.Close()
	text, err := io.ReadAll(file)
	if err != nil {
		return err
	}
	number := func(digits []byte) int { n, _ := strconv.Atoi(string(digits)); return n }
	if match := idLine.FindSubmatch(text); match != nil {
		p.id = uint64(number(match[1]))
	}
	p.fields = map[string]field{}
	for _, match := range fieldLine.FindAllSubmatch(text, -1) {
		p.fields[string(match[1])] = field{number(match[2]), number(match[3])}
	}
	needed := []string{"dev", "ino"}
	if p.effect == writes {
		needed = append(needed, "pos", p.length)
	}
	if p.flag != 0 {
		needed = append(needed, "flags")
	}
	for _, name := range needed {
		if p.fields[name].size == 0 {
			return fmt.Errorf("it has no field %s", name)
		}
	}
	return nil
}

// decode reads a raw sample. It is false for one that is of no interest.
func (p *tracepoint) decode(raw []byte) (event, bool) {
	value := func(name string) uint64 {
		f := p.fields[name]
		if f.size == 4 {
			return uint64(binary.NativeEndian.Uint32(raw[f.offset:]))
		}
		return binary.NativeEndian.Uint64(raw[f.offset:])
	}
	e := event{effect: p.effect, device: uint32(value("dev")), inode: value("ino")}
	if p.effect == writes {
		e.Range = Range{int64(value("pos")), int64(value(p.length))}
	}
	if p.posIsEnd {
		e.Offset -= e.Length
	}
	if p.effect == writes && e.Length < 0 { // a failed direct write may have changed a part of its range
		e.effect = rewrites
	}
	return e, p.flag == 0 || value("flags")&p.flag != 0
}
