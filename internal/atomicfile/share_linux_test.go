package atomicfile

import (
	"errors"
	"path/filepath"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// refusing runs work on a thread on which a system call fails, as it does on some network shares.
func refusing(call uint32, errno unix.Errno, work func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		filter := []unix.SockFilter{
			{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
			{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jf: 1},
			{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(errno)},
			{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		}
		program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
		err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		if _, _, failed := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(program))); failed != 0 {
			err = errors.Join(err, failed)
		}
		if err == nil {
			err = work()
		}
		done <- err
	}()
	return <-done
}

// https://github.com/restic/restic/issues/5342
func TestShareThatRefusesChmod(t *testing.T) {
	for name, create := range map[string]func(string) (*File, error){"Create": Create, "CreateShared": CreateShared} {
		err := refusing(unix.SYS_FCHMOD, unix.ENOTSUP, func() error {
			file, err := create(filepath.Join(t.TempDir(), "file"))
			if err != nil {
				return err
			}
			return file.Commit(Durable)
		})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// https://github.com/borgbackup/borg/issues/1287
func TestShareThatCannotSyncADirectory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for errno, want := range map[unix.Errno]error{unix.EINVAL: nil, unix.ENOTSUP: nil, unix.EIO: unix.EIO} {
		if err := refusing(unix.SYS_FSYNC, errno, func() error { return SyncDir(filepath.Dir(path)) }); !errors.Is(err, want) {
			t.Errorf("%v: %v", errno, err)
		}
	}
}
