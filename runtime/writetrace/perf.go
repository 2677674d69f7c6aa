package writetrace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	ringSize = 1 << 20
	// largestRecord exceeds the record of a mapping with the longest path.
	largestRecord = 8 << 10
)

// events are the perf events of all CPUs. The layouts are those of perf_event_open(2).
type events struct {
	points map[uint64]*tracepoint
	fds    []int
	rings  [][]byte // one for each CPU: a page of metadata, and ringSize bytes of records
	joined []byte   // a record that wraps around
}

func openEvents() (*events, error) {
	points, err := findTracepoints()
	if err != nil {
		return nil, err
	}
	e := &events{points: points}
	for cpu := 0; ; cpu++ {
		// The dummy event reports mappings, and owns the ring.
		owner, err := e.open(cpu, unix.PerfEventAttr{
			Type: unix.PERF_TYPE_SOFTWARE, Config: unix.PERF_COUNT_SW_DUMMY, Bits: unix.PerfBitMmap | unix.PerfBitMmapData | unix.PerfBitMmap2,
		})
		switch {
		case errors.Is(err, unix.ENODEV): // the CPU is offline
			continue
		case errors.Is(err, unix.EINVAL) && len(e.rings) > 0: // there are no further CPUs
			return e, nil
		case err == nil:
			err = e.attach(cpu, owner)
		}
		if err != nil {
			e.close()
			return nil, fmt.Errorf("perf_event_open: %w", err)
		}
	}
}

func (e *events) open(cpu int, attributes unix.PerfEventAttr) (int, error) {
	attributes.Size = uint32(unsafe.Sizeof(attributes))
	attributes.Sample = 1
	attributes.Sample_type = unix.PERF_SAMPLE_RAW
	fd, err := unix.PerfEventOpen(&attributes, -1, cpu, -1, unix.PERF_FLAG_FD_CLOEXEC)
	if err == nil {
		e.fds = append(e.fds, fd)
	}
	return fd, err
}

func (e *events) attach(cpu, owner int) error {
	ring, err := unix.Mmap(owner, 0, os.Getpagesize()+ringSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	e.rings = append(e.rings, ring)
	for id := range e.points {
		fd, err := e.open(cpu, unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Config: id})
		if err != nil {
			return err
		}
		if err := unix.IoctlSetInt(fd, unix.PERF_EVENT_IOC_SET_OUTPUT, owner); err != nil {
			return err
		}
	}
	return nil
}

func (e *events) close() {
	for _, ring := range e.rings {
		_ = unix.Munmap(ring) // it was mapped
	}
	for _, fd := range e.fds {
		_ = unix.Close(fd) // nothing was written
	}
}

// drain passes on all events so far. It is false if some may have been lost.
func (e *events) drain(note func(event)) bool {
	complete := true
	for _, ring := range e.rings {
		meta := (*unix.PerfEventMmapPage)(unsafe.Pointer(&ring[0]))
		data := ring[len(ring)-ringSize:]
		first := meta.Data_tail
		head := atomic.LoadUint64(&meta.Data_head)
		for at := first; at < head; {
			start := int(at % ringSize)
			size := int(binary.NativeEndian.Uint16(data[start+6:])) // records are aligned to 8 bytes, so no header wraps
			record := data[start:min(start+size, ringSize)]
			if len(record) < size {
				e.joined = append(append(e.joined[:0], record...), data[:size-len(record)]...)
				record = e.joined
			}
			complete = e.dispatch(record, note) && complete
			at += uint64(size)
		}
		atomic.StoreUint64(&meta.Data_tail, head)
		// The kernel reports a loss only with the next event, and a frozen pod causes none.
		complete = complete && atomic.LoadUint64(&meta.Data_head)-first < ringSize-largestRecord
	}
	return complete
}

func (e *events) dispatch(record []byte, note func(event)) (complete bool) {
	word := func(offset int) uint32 { return binary.NativeEndian.Uint32(record[offset:]) }
	switch word(0) {
	case unix.PERF_RECORD_SAMPLE:
		raw := record[12:]
		if found, relevant := e.points[uint64(binary.NativeEndian.Uint16(raw))].decode(raw); relevant {
			note(found)
		}
	case unix.PERF_RECORD_MMAP2:
		if word(64)&unix.PROT_WRITE != 0 && word(68)&unix.MAP_SHARED != 0 {
			note(event{effect: obscures, device: kernelDevice(word(40), word(44)), inode: binary.NativeEndian.Uint64(record[48:])})
		}
	case unix.PERF_RECORD_LOST, unix.PERF_RECORD_LOST_SAMPLES, unix.PERF_RECORD_THROTTLE:
		return false
	}
	return true
}
