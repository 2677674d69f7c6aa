package composecmd

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/internal/archive"
	"shoal/internal/filecopy"
	"shoal/internal/podexec"
	"shoal/placement"
)

// parseMounts reads the values of `run --volume`. The source of a bind mount becomes an absolute path.
func parseMounts(values []string) (mounts []types.ServiceVolumeConfig, err error) {
	for _, value := range values {
		mount, err := format.ParseVolume(value)
		if err == nil && mount.Type == types.VolumeTypeBind {
			mount.Source, err = absolute(mount.Source)
		}
		if err == nil && !path.IsAbs(mount.Target) {
			err = errors.New("the path in the container must be absolute")
		}
		if err != nil {
			return nil, fmt.Errorf("--volume %s: %w", value, err)
		}
		mounts = append(mounts, mount)
	}
	return mounts, nil
}

func absolute(name string) (string, error) {
	if rest, inHome := strings.CutPrefix(name, "~"); inHome {
		home, err := os.UserHomeDir()
		return filepath.Join(home, rest), err
	}
	return filepath.Abs(name)
}

// sentFile identifies a version of a file or link that was copied into a pod.
type sentFile struct {
	size     int64
	modified time.Time
	target   string
}

// localCopy is a local path that `run --volume` copies into a pod and back.
type localCopy struct {
	compose.Copy
	isDir bool
	// sent are by their paths below the copy. A file that was written just before is missing: its time could hide a change.
	sent map[string]sentFile
}

// survey notes the files before they are sent. As in Docker, a missing source becomes a directory.
func (c *localCopy) survey() error {
	if _, err := os.Stat(c.Local); errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(c.Local, 0o755); err != nil {
			return err
		}
	}
	root, err := filepath.EvalSymlinks(c.Local)
	if err != nil {
		return err
	}
	c.sent = map[string]sentFile{}
	settled := time.Now().Add(-2 * time.Second)
	return filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			c.isDir = true
			return nil
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(root, name)
		if target, isLink := os.Readlink(name); isLink == nil {
			c.sent[filepath.ToSlash(relative)] = sentFile{target: filepath.ToSlash(target)}
		} else if info.ModTime().Before(settled) {
			c.sent[filepath.ToSlash(relative)] = sentFile{size: info.Size(), modified: info.ModTime().Round(time.Second)} // as in a tar header
		}
		return err
	})
}

func (c *localCopy) isUnchanged(header *tar.Header) bool {
	name := "."
	if c.isDir {
		name = path.Clean(header.Name)
	}
	sent, wasSent := c.sent[name]
	if header.Typeflag == tar.TypeSymlink {
		return wasSent && sent.target == header.Linkname
	}
	return wasSent && header.Typeflag == tar.TypeReg && sent.size == header.Size && sent.modified.Equal(header.ModTime)
}

// unpackChanges writes the files that the pod has created or changed. Others may have changed on this machine meanwhile.
func (c *localCopy) unpackChanges(tarball io.Reader) error {
	reader, writer := io.Pipe()
	defer reader.Close()
	go func() { _ = writer.CloseWithError(c.filter(tar.NewWriter(writer), tar.NewReader(tarball))) }()
	var owner archive.Owner
	if os.Geteuid() == 0 {
		owner = archive.KeepOwner
	}
	err := filecopy.Unpack(reader, filecopy.Local{}, c.Local, owner)
	if !c.isDir && errors.Is(err, io.EOF) { // the only file is unchanged
		return nil
	}
	return err
}

func (c *localCopy) filter(to *tar.Writer, from *tar.Reader) error {
	for {
		header, err := from.Next()
		switch {
		case errors.Is(err, io.EOF):
			return to.Close()
		case err != nil:
			return err
		case c.isUnchanged(header):
			continue
		}
		if err := to.WriteHeader(header); err != nil {
			return err
		}
		if _, err := io.Copy(to, from); err != nil {
			return err
		}
	}
}

func isRunning(pod *corev1.Pod, container string) bool {
	return slices.ContainsFunc(slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses), func(s corev1.ContainerStatus) bool {
		return s.Name == container && s.State.Running != nil
	})
}

// copyIn fills the copies through the pod's idle init container, and then ends that.
func (p *project) copyIn(ctx context.Context, pod *corev1.Pod, copies []*localCopy) error {
	container := pod.Spec.InitContainers[0].Name
	if err := p.awaitStart(ctx, pod, func() bool { return isRunning(pod, container) }); err != nil {
		return err
	}
	for _, c := range copies {
		p.say("Copying %s into the pod", c.Local)
		if err := c.survey(); err != nil {
			return err
		}
		if err := p.upload(ctx, pod, container, podexec.Request{Op: podexec.Write, Path: c.Remote}, c.Local, true); err != nil {
			return err
		}
	}
	return p.signal(ctx, pod, container, "TERM")
}

// copyBack follows the command's exit. It reads the writable copies through the pod's idle container, and then ends that.
func (p *project) copyBack(ctx context.Context, pod *corev1.Pod, copies []*localCopy) error {
	if len(pod.Spec.Containers) == 1 {
		return nil
	}
	container := pod.Spec.Containers[1].Name
	err := p.follow(ctx, pod, func() (bool, error) {
		return placement.Finished(pod) || statusOf(pod).State.Terminated != nil && isRunning(pod, container), nil
	})
	if err != nil {
		return err
	}
	for _, c := range copies {
		request := podexec.Request{Op: podexec.Read, Path: c.Remote}
		if c.isDir {
			request.Path += "/."
		}
		if c.ReadOnly {
			continue
		}
		p.say("Copying new and changed files back to %s", c.Local)
		if err := p.download(ctx, pod, container, request, c.unpackChanges); err != nil {
			return copyBackError{fmt.Errorf("the command has run, but its files did not all reach %s: %w", c.Local, err)}
		}
	}
	return p.signal(ctx, pod, container, "TERM")
}

// copyBackError is a failure after the command's exit.
type copyBackError struct{ error }
