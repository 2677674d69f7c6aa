package client

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// privateCopy returns a path from which this process can read text. The text stays in memory, because a manifest may contain Secrets.
func privateCopy(text string) (path string, remove func(), err error) {
	fd, err := unix.MemfdCreate("manifest", unix.MFD_CLOEXEC)
	if err != nil {
		return "", nil, err
	}
	file := os.NewFile(uintptr(fd), "manifest")
	_, err = file.WriteString(text)
	return fmt.Sprintf("/proc/self/fd/%d", fd), func() { _ = file.Close() }, err
}
