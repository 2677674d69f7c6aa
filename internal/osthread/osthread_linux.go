// Package osthread runs code that changes the state of its thread.
package osthread

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// Disposable runs f on a thread that exits afterwards, so that no other goroutine inherits the namespaces or cgroups that f has entered. It is
// never the main thread, which cannot exit, and which /proc/PID shows to other processes.
func Disposable(f func() error) error {
	result := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // a goroutine that returns while locked takes its thread with it
		if unix.Gettid() != unix.Getpid() {
			result <- f()
			return
		}
		// While this goroutine holds the main thread, the next one gets another.
		defer runtime.UnlockOSThread()
		result <- Disposable(f)
	}()
	return <-result
}
