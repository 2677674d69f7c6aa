package migrate

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/diskspace"
	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/peer/transport"
	"shoal/peer/volume/agent"
	"shoal/runtime/containerd/embedded"
	"shoal/runtime/filetree"
	"shoal/runtime/volumes"
)

// The operations on a local volume that has no directory yet.
const (
	opSpace  filetree.Operation = "space"  // writes a space as JSON
	opCreate filetree.Operation = "create" // creates the directory
	opReset  filetree.Operation = "reset"  // creates an empty directory in place of a lost one
)

// space says where a new local volume would be on a node, and how many bytes fit there.
type space struct {
	Path string `json:"path"`
	Free int64  `json:"free"`
}

// Files accesses the files of claims: on this node itself, on other nodes through their Files.
type Files struct {
	Node string
	Link *transport.Link
	// PeerOf returns the peer ID of a node. It is nil on a guest, which only serves.
	PeerOf func(node string) (string, error)
	// Host is nil on a guest, which has no replicated volumes and takes no part in migrations.
	Host *agent.Host
	// Programs is the directory of the embedded binaries.
	Programs string
	Holds    *volumes.Holds
	// LocalDir is the directory of this node's local volumes.
	LocalDir string
	Space    *diskspace.Guard

	// mounts has a lock for each replicated volume: an operation that was cancelled may still be unmounting it.
	mounts sync.Map
	// recovering is held while the mounts of the previous peer process are released.
	recovering sync.RWMutex
}

// Do runs an operation of package filetree on the files of a PersistentVolume. A replicated volume is mounted for the duration. Only the target
// of a migration that is still copying can receive a tree.
func (f *Files) Do(ctx context.Context, at Location, op filetree.Operation, in io.Reader, out io.Writer) (err error) {
	if r := (request{Volume: at.Volume, Op: op, Path: at.Path}); at.Node == f.Node {
		err = f.local(ctx, r, in, out)
	} else {
		err = f.remote(ctx, at.Node, r, in, out)
	}
	if err != nil {
		return fmt.Errorf("volume %s on node %s: %w", at.Volume, at.Node, err)
	}
	return nil
}

func (f *Files) local(ctx context.Context, r request, in io.Reader, out io.Writer) error {
	switch {
	case r.Op == opSpace || r.Op == opCreate:
		return Prepare(f.Space, f.LocalDir, Location{Volume: r.Volume, Path: r.Path}, r.Op, out)
	case holdReasons[r.Op] != "" && (r.Path != "" || f.Host != nil):
		return f.held(ctx, r, in, out)
	case f.Host == nil:
		return errors.New("a guest only exports, imports and resets local volumes")
	}
	pv, err := f.Host.Client.CoreV1().PersistentVolumes().Get(ctx, r.Volume, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if j := journalOf(pv); r.Op == filetree.OpReceive && (j == nil || j.Phase != moves.Copying) {
		return errors.New("it is not the target of a migration")
	}
	run := func(dir string) error { return f.runTree(ctx, r.Op, dir, in, out) }
	if isReplicated(pv) {
		return f.withMount(ctx, pv, run)
	}
	if !localvolume.Is(pv) {
		return errors.New("it is not a provisioned local volume")
	}
	if err := volumes.LocalAt(f.LocalDir).Check(pv.Name, pv.Spec.Local.Path); err != nil {
		return err
	}
	return run(pv.Spec.Local.Path)
}

// Prepare runs the operations on a local volume that has no directory yet. dir is the directory of the node's local volumes.
func Prepare(guard *diskspace.Guard, dir string, at Location, op filetree.Operation, out io.Writer) (err error) {
	local, nodePath := volumes.LocalAt(dir), localvolume.NodePathAt(at.Path, at.Volume)
	if op == opCreate {
		_, err := local.MakeIn(nodePath, at.Volume)
		return err
	}
	var found space
	if found.Path, err = local.PathIn(nodePath, at.Volume); err != nil {
		return err
	}
	place := cmp.Or(nodePath, dir)
	if _, err := os.Stat(place); err != nil { // the disk of a storage class may not be mounted
		return err
	}
	if found.Free, err = guard.Available(place); err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(found)
}

func (f *Files) withMount(ctx context.Context, pv *corev1.PersistentVolume, use func(dir string) error) error {
	f.recovering.RLock()
	defer f.recovering.RUnlock()
	lock, _ := f.mounts.LoadOrStore(pv.Spec.CSI.VolumeHandle, make(chan struct{}, 1))
	select {
	case lock.(chan struct{}) <- struct{}{}:
		defer func() { <-lock.(chan struct{}) }()
		return f.Host.WithMount(ctx, pv, use)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// diskOf returns a directory on the disk that writes to a volume use. It does not touch the mount of a replicated volume: see runTree.
func (f *Files) diskOf(dir string) string {
	if nodePath := localvolume.NodePathAt(dir, filepath.Base(dir)); nodePath != "" {
		return nodePath
	}
	return f.LocalDir
}

// runTree leaves the file I/O to a child process. I/O on a replicated volume can wait for this peer, and a thread that waits in the kernel
// would keep the peer from restarting.
func (f *Files) runTree(ctx context.Context, op filetree.Operation, dir string, in io.Reader, out io.Writer) error {
	program, err := embedded.Find(embedded.Volumes, f.Programs)
	if err != nil {
		return err
	}
	var complaint bytes.Buffer
	command := exec.CommandContext(ctx, program, filetree.Command, string(op), dir)
	command.Stdout, command.Stderr = out, &complaint
	command.Env = f.Space.Environ()
	input, err := command.StdinPipe() // the child ends when it is closed, also if this process dies
	if err != nil {
		return err
	}
	if op == filetree.OpImport { // the child deletes an incomplete import, or finishes a complete one
		command.Cancel = input.Close
		command.WaitDelay = time.Minute
	}
	if in != nil {
		go func() {
			_, _ = io.Copy(input, f.Space.Ahead(ctx, f.diskOf(dir), in)) // the child reports an incomplete stream
			_ = input.Close()
		}()
	}
	switch err := command.Run(); {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil && complaint.Len() > 0:
		return errors.New(strings.TrimPrefix(strings.TrimSpace(complaint.String()), "peer-volumes: "))
	default:
		return err
	}
}
