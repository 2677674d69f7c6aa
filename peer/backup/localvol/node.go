// Package localvol backs up and restores local volumes.
//
// A [Node] runs on every host, also on guests. It runs package filejob on its volumes' directories, and freezes their pods when that asks for it.
// It sees no credentials and no secret key. An [Uploader] runs on every full peer, and stores what its own Node or that of a guest has encrypted.
package localvol

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/diskspace"
	"shoal/internal/rules/podvolumes"
	"shoal/internal/sleep"
	"shoal/peer/backup/filejob"
	"shoal/peer/host/datadir"
	"shoal/peer/wire/backupplan"
	"shoal/placement"
	"shoal/runtime/capture"
	"shoal/runtime/containerd/embedded"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/volumes"
)

// Pods are those of a node.
type Pods interface {
	Pods() (bound []*corev1.Pod, granted int)
	// RetryPods ends the back-off of pods that wait for an image.
	RetryPods()
	Holds() *volumes.Holds
}

// Companions back up the replicated volumes of some pods together with their local ones.
type Companions interface {
	// BackUpWith calls capture, which calls instant while the pods are frozen. instant is nil if the pods have no such volumes.
	BackUpWith(ctx context.Context, podUIDs []string, capture func(instant func()) error) (map[string]backupplan.Companion, error)
}

// Result is that of one volume of a job. It is the payload of the frame filejob.Results.
type Result struct {
	filejob.Result
	With map[string]backupplan.Companion `json:"with,omitempty"`
}

// Node is one host's part.
type Node struct {
	Dir   datadir.Dir
	Fence fence.Dir
	Pods  Pods
	// Companions is nil on a guest.
	Companions Companions
	Space      *diskspace.Guard
	Log        *slog.Logger

	// capturing is held for a job, because all of the node's pauses share one deadline.
	capturing sync.Mutex
}

// users returns the unfinished pods that list a claim of some volumes. With writing, it returns only those that mount one, and not as read-only.
func (n *Node) users(of []filejob.Volume, writing bool) []*corev1.Pod {
	bound, _ := n.Pods.Pods()
	return slices.DeleteFunc(slices.Clone(bound), func(pod *corev1.Pod) bool {
		mounted := podvolumes.Claims(pod)
		return placement.Finished(pod) || !slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
			claim := v.PersistentVolumeClaim
			if claim == nil || writing && (claim.ReadOnly || !slices.Contains(mounted, claim)) {
				return false
			}
			return slices.ContainsFunc(of, func(own filejob.Volume) bool { return own.Namespace == pod.Namespace && own.Claim == claim.ClaimName })
		})
	})
}

// frames serializes the frames of a job's output.
type frames struct {
	mu sync.Mutex
	to io.Writer
}

func (f *frames) write(kind byte, payload []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return filejob.WriteFrame(f.to, kind, payload)
}

// Capture runs a job, and writes the frames of its files and last its results or its failure.
func (n *Node) Capture(ctx context.Context, job filejob.Job, to io.Writer) {
	out := &frames{to: to}
	ctx, cancel := context.WithCancel(ctx)
	var signals sync.WaitGroup
	defer signals.Wait()
	defer cancel()
	var running atomic.Bool
	signals.Go(func() { // what the job waits for has timeouts of its own
		for sleep.For(ctx, 10*time.Second) == nil && (running.Load() || out.write(filejob.Alive, nil) == nil) {
			continue
		}
	})
	n.capturing.Lock()
	defer n.capturing.Unlock()
	n.removeOldIndexes()
	var results []Result
	var ended time.Time
	run := func(instant func()) (err error) {
		running.Store(true)
		defer running.Store(false)
		results, err = n.run(ctx, job, instant, out)
		ended = time.Now()
		return err
	}
	var with map[string]backupplan.Companion
	var err error
	if n.Companions == nil || job.MaxPause == 0 {
		err = run(nil)
	} else {
		// A pod that only lists the claim counts too. The leader may have seen a run that has ended since.
		var uids []string
		for _, pod := range n.users(job.Volumes, false) {
			uids = append(uids, string(pod.UID))
		}
		with, err = n.Companions.BackUpWith(ctx, uids, run)
	}
	if err != nil {
		_ = out.write(filejob.Failure, []byte(err.Error())) // a caller that has gone needs no result
		return
	}
	for i := range results {
		results[i].With = with
		results[i].Age += time.Since(ended)
	}
	text, _ := json.Marshal(results) // they were JSON
	_ = out.write(filejob.Results, text)
}

// indexLife exceeds the age of every chain that can be continued.
const indexLife = 14 * 24 * time.Hour

// removeOldIndexes removes those of volumes that are gone.
func (n *Node) removeOldIndexes() {
	entries, _ := os.ReadDir(n.Dir.BackupIndexes()) // it is created with the first backup
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > indexLife {
			_ = os.RemoveAll(filepath.Join(n.Dir.BackupIndexes(), entry.Name())) // the next backup tries again
		}
	}
}

func (n *Node) command(ctx context.Context, args ...string) (*exec.Cmd, error) {
	program, err := embedded.Find(embedded.Volumes, n.Dir.Programs())
	if err != nil {
		return nil, err
	}
	command := exec.CommandContext(ctx, program, args...)
	command.Env = n.Space.Environ()
	return command, nil
}

// run runs the job's process.
func (n *Node) run(ctx context.Context, job filejob.Job, instant func(), out *frames) ([]Result, error) {
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	command, err := n.command(ctx, filejob.CaptureCommand)
	if err != nil {
		return nil, err
	}
	command.Stderr = os.Stderr
	input, noInput := command.StdinPipe()
	output, noOutput := command.StdoutPipe()
	if err := errors.Join(noInput, noOutput); err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	defer func() { go func() { _ = command.Wait() }() }() // its frames tell how it went
	job.AlwaysPause = instant != nil
	job.IndexDir = n.Dir.BackupIndexes()
	responses := json.NewEncoder(input)
	if err := responses.Encode(job); err != nil {
		return nil, err
	}
	p := &pause{node: n, job: job, instant: instant}
	defer p.thaw()
	defer context.AfterFunc(ctx, p.thaw)()
	for reader := (filejob.FrameReader{From: output}); ; {
		kind, payload, err := reader.Next()
		switch {
		case err != nil:
		case kind == filejob.Pause:
			p.begin(ctx)
			err = responses.Encode(capture.Pause{})
		case kind == filejob.Resume:
			err = responses.Encode(p.end())
		case kind == filejob.Results:
			return p.annotate(payload)
		default:
			err = out.write(kind, payload)
		}
		if err != nil {
			return nil, err
		}
	}
}
