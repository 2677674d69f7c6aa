// Package kernelfile reads the small files of /proc and of cgroups, which a node does several times for each pod in each sample. It takes four system
// calls and leaves no garbage. os.ReadFile takes about ten, because it also registers the file with the poller and asks for its size.
package kernelfile

import (
	"errors"
	"io/fs"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

const pageSize = 4096

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// Read passes a file's content to use, which must not keep it. The error is that of use, or an *fs.PathError.
func Read(path string, use func(content []byte) error) error {
	fd, err := uninterrupted(func() (int, error) { return unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0) })
	if err != nil {
		return &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)
	buffer := buffers.Get().(*[]byte)
	defer buffers.Put(buffer)
	for content := (*buffer)[:0]; ; {
		content = slices.Grow(content, pageSize)
		*buffer = content
		n, err := uninterrupted(func() (int, error) { return unix.Read(fd, content[len(content):cap(content)]) })
		if err != nil {
			return &fs.PathError{Op: "read", Path: path, Err: err}
		}
		if n == 0 {
			return use(content)
		}
		content = content[:len(content)+n]
	}
}

func uninterrupted(call func() (int, error)) (int, error) {
	for {
		if n, err := call(); !errors.Is(err, unix.EINTR) {
			return n, err
		}
	}
}
