package kubelet

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
	"github.com/moby/sys/user"
	"golang.org/x/sys/unix"

	"shoal/internal/archive"
	"shoal/internal/filecopy"
	"shoal/internal/podexec"
	"shoal/runtime/engine"
	"shoal/runtime/safefile"
)

// maxUserFile bounds /etc/passwd and /etc/group, in bytes.
const maxUserFile = 8 << 20

// containerFiles is the file system that a running container sees, with its mounts. It implements filecopy.FileSystem.
type containerFiles struct{ root *os.File }

func pathOf(file *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(file.Fd())) }

func (o operation) openFiles(container engine.ContainerState) (files containerFiles, err error) {
	if err := checkRootAccess(o.pod, container.Name); err != nil {
		return files, err
	}
	if files.root, err = os.OpenFile(fmt.Sprintf("/proc/%d/root", container.PID), unix.O_PATH|unix.O_DIRECTORY, 0); err != nil {
		return files, engine.ErrNotRunning
	}
	// The process may have exited, and another may have its ID.
	now, err := o.container()
	own, ownErr := files.root.Stat()
	host, hostErr := os.Stat("/")
	if errors.Join(err, ownErr, hostErr) != nil || now.ID != container.ID || os.SameFile(own, host) {
		return files, errors.Join(engine.ErrNotRunning, files.root.Close())
	}
	return files, nil
}

// Resolve only chooses a name. The container may change the path afterwards, so each access resolves the name inside the root again.
func (f containerFiles) Resolve(name string) (string, error) {
	root := pathOf(f.root)
	resolved, err := securejoin.SecureJoin(root, name)
	if err != nil {
		return "", err
	}
	resolved = filepath.Join("/", strings.TrimPrefix(resolved, root))
	dir, err := f.OpenRoot(filepath.Dir(resolved))
	if err != nil {
		return "", err
	}
	defer dir.Close()
	_, err = dir.Lstat(filepath.Join(".", filepath.Base(resolved)))
	return resolved, err
}

func (f containerFiles) OpenRoot(dir string) (*os.Root, error) {
	file, err := refuseVirtual(safefile.OpenDir(pathOf(f.root), dir))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return os.OpenRoot(pathOf(file))
}

func (containerFiles) Open(root *os.Root, name string, isDir bool) (*os.File, error) {
	dir, err := root.Open(".")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	if isDir {
		return refuseVirtual(safefile.OpenDir(pathOf(dir), name))
	}
	return refuseVirtual(safefile.Open(pathOf(dir), name))
}

// virtualFileSystems show more to the host's root than to a container.
var virtualFileSystems = []int64{
	unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.CGROUP_SUPER_MAGIC, unix.CGROUP2_SUPER_MAGIC, unix.DEVPTS_SUPER_MAGIC, unix.DEBUGFS_MAGIC,
	unix.TRACEFS_MAGIC, unix.SECURITYFS_MAGIC, unix.BPF_FS_MAGIC,
}

func refuseVirtual(file *os.File, err error) (*os.File, error) {
	if err != nil {
		return nil, err
	}
	var system unix.Statfs_t
	if err = unix.Fstatfs(int(file.Fd()), &system); err == nil && slices.Contains(virtualFileSystems, system.Type) {
		err = filecopy.ErrVirtual
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

func (o operation) copyFiles(container engine.ContainerState, streams engine.Stdio) error {
	files, err := o.openFiles(container)
	if err != nil {
		return err
	}
	defer files.root.Close()
	owner := archive.KeepOwner
	if u := container.User; o.Chown && u != nil {
		owner = func(*tar.Header) (uid, gid int) { return int(u.UID), int(u.GID) }
	}
	switch {
	case o.Op == podexec.Read && streams.Out != nil:
		return filecopy.Pack(streams.Out, files, o.Path, o.Follow)
	case o.Op == podexec.Write && streams.In != nil:
		err = filecopy.Unpack(streams.In, files, o.Path, owner)
	case o.Op == podexec.Extract && streams.In != nil:
		err = filecopy.Extract(streams.In, files, o.Path, owner)
	default:
		return fmt.Errorf("the operation %q is unknown, or lacks its stream", o.Op)
	}
	go io.Copy(io.Discard, streams.In) //nolint:errcheck // unread input would block the connection, and so the result
	return err
}

func (o operation) lookUpUser(container engine.ContainerState) (*podexec.User, error) {
	files, err := o.openFiles(container)
	if err != nil {
		return nil, err
	}
	defer files.root.Close()
	read := func(name string) io.Reader {
		file, err := refuseVirtual(safefile.Open(pathOf(files.root), name))
		if err != nil { // numeric IDs need neither file
			return bytes.NewReader(nil)
		}
		defer file.Close()
		data, _ := io.ReadAll(io.LimitReader(file, maxUserFile))
		return bytes.NewReader(data)
	}
	found, err := user.GetExecUser(o.User, nil, read("/etc/passwd"), read("/etc/group"))
	if err != nil {
		return nil, fmt.Errorf("user %q: %w", o.User, err)
	}
	result := &podexec.User{UID: uint32(found.Uid), GID: uint32(found.Gid), Groups: []uint32{uint32(found.Gid)}}
	for _, gid := range found.Sgids {
		result.Groups = append(result.Groups, uint32(gid))
	}
	return result, nil
}
