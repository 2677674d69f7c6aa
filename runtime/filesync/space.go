package filesync

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"shoal/internal/diskspace"
)

const (
	// reserveFile holds blocks for a delivery to a full volume. Its length is 0, so backups and migrations copy nothing.
	reserveFile = stateDir + "/reserve"
	// editReserve is the part of the reserve that is for edited files. The rest is for the record.
	editReserve = 256 << 10
	// recordEntrySize and blockSize are estimates, in bytes.
	recordEntrySize = 256
	blockSize       = 4 << 10
)

func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// onDisk rounds the size of a file up to whole blocks.
func onDisk(size int64) int64 { return (max(size, 1) + blockSize - 1) / blockSize * blockSize }

// Free returns the free bytes of a volume for delivery.Budget. Once the inodes run out, each counts as a block, as a small file does.
func Free(usage diskspace.Usage) int64 {
	if usage.InodesFree < usage.Inodes/10 {
		return min(usage.Free, usage.InodesFree*blockSize)
	}
	return usage.Free
}

func (s *state) measure() (diskspace.Usage, error) { return diskspace.MeasureFile(int(s.lock.Fd())) }

func (s *state) recordSize() int64 { return onDisk(int64(len(s.record.base)) * recordEntrySize) }

// withReserve frees the reserve while write runs. Of a nearly full volume, the new reserve takes no space that the service had before.
func (s *state) withReserve(write func() error) error {
	before, err := s.measure()
	if err == nil {
		err = s.volume.RemoveAll(reserveFile)
	}
	if err != nil {
		return err
	}
	err = write()
	size := editReserve + s.recordSize()
	if after, _ := s.measure(); after.Free < 4*size { // without a measurement, nothing is reserved
		size = min(size, after.Free+after.RootOnly-before.Free-before.RootOnly)
	}
	if f, failed := s.volume.OpenFile(reserveFile, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); failed == nil {
		_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size) // a volume works without a reserve
		_ = f.Close()
	}
	return err
}

// makeSpace discards displaced files if the entries fit only without them.
func (s *state) makeSpace(entries tree) error {
	usage, err := s.measure()
	lacking := s.recordSize() + blockSize - usage.Free - usage.RootOnly
	for _, e := range entries {
		lacking += onDisk(e.Size) + recordEntrySize
	}
	if err != nil || lacking <= 0 || len(entries) == 0 {
		return err
	}
	files, err := s.displaced()
	if err != nil || sizeOf(files) < lacking {
		return err
	}
	_, err = s.discard(files, func(_, freed int64) bool { return freed >= lacking })
	return err
}
