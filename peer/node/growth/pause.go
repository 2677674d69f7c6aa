package growth

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/atomicfile"
	"shoal/internal/bytesize"
	"shoal/peer/node/ephemeral"
	"shoal/runtime/plan"
)

// stopRounds bounds the search for processes that were started while their parents were being stopped.
const stopRounds = 20

// pause is the record of a paused pod. It is a file in Config.StateDir, so it lasts exactly as long as the processes can: over a restart of
// the peer, and not over a reboot. The field names are a stored format.
type pause struct {
	Namespace, Message string
	// Cgroup is the pod's plan.CgroupParent, and Volume is the path that grew.
	Cgroup, Volume string
	Resource       resource
	// Suspect means that the pod waits only for the measurement of the volume.
	Suspect bool `json:",omitempty"`
	// Deleted is the size of the deleted files that the pod had open when it was paused.
	Deleted int64 `json:",omitempty"`
}

func (g *Guard) pauseFile(uid types.UID) string { return filepath.Join(g.cfg.StateDir, string(uid)) }

// load reads the records of an earlier process.
func (g *Guard) load() {
	entries, _ := os.ReadDir(g.cfg.StateDir) // it is created with the first record
	for _, entry := range entries {
		var p pause
		uid := types.UID(entry.Name())
		if data, err := os.ReadFile(g.pauseFile(uid)); err == nil && json.Unmarshal(data, &p) == nil {
			g.pauses[uid] = p
		}
	}
}

// pause stops the writers of a volume, also those that were paused before: a container may have restarted since. The caller holds g.acting.
func (g *Guard) pause(writers []writer, p pause, size amount, d disk) {
	for _, w := range writers {
		p.Namespace, p.Cgroup, p.Message = w.pod.Namespace, plan.CgroupParent(w.pod), g.explain(w, p, size, d)
		before, known := g.paused()[w.pod.UID]
		if !known && len(g.processes(p)) == 0 {
			continue
		}
		isNew := !known || before.Suspect && !p.Suspect
		if isNew {
			p.Deleted, _ = g.deletedFiles(p)
			g.record(w.pod.UID, &p) // first, or a crash would leave the pod stopped for good
		}
		g.stop(p)
		if isNew {
			g.cfg.Log.Warn("paused a pod, because it fills the disk", "pod", plan.PodText(w.pod), "message", p.Message)
			g.cfg.Event(w.pod, p.Message)
		}
	}
}

func (r resource) format(n int64) string {
	if r == inodes {
		return fmt.Sprintf("%d inodes", n)
	}
	return bytesize.Format(n)
}

func (g *Guard) explain(w writer, p pause, size amount, d disk) string {
	text := p.Resource.format
	cause := fmt.Sprintf("%s has grown to %s", w.volume, text(size[p.Resource]))
	if p.Suspect {
		cause = w.volume + " is still being measured"
	}
	return fmt.Sprintf("The pod is paused, because %s, and the disk of %s on node %s had only %s free.",
		cause, g.cfg.DataDir, w.pod.Spec.NodeName, text(d.free[p.Resource]))
}

// record stores a pause, or with nil deletes it.
func (g *Guard) record(uid types.UID, p *pause) {
	pauses := maps.Clone(g.paused())
	var err error
	if p == nil {
		delete(pauses, uid)
		err = os.Remove(g.pauseFile(uid))
	} else {
		pauses[uid] = *p
		data, _ := json.Marshal(p) // it has only strings and numbers
		err = errors.Join(os.MkdirAll(g.cfg.StateDir, 0o700), atomicfile.Write(g.pauseFile(uid), data, atomicfile.Volatile))
	}
	if err != nil {
		g.cfg.Log.Warn("cannot record which pods are paused for disk space", "error", err)
	}
	g.mu.Lock()
	g.pauses = pauses
	g.mu.Unlock()
	g.cfg.Changed()
}

// processes returns the pod's processes, parents first unless the IDs have wrapped.
func (g *Guard) processes(p pause) []int {
	pids, _ := g.cfg.Processes(p.Cgroup) // a pod without cgroups has no processes
	return slices.Sorted(maps.Keys(pids))
}

func (g *Guard) stop(p pause) {
	stopped := map[int]bool{}
	for range stopRounds {
		before := len(stopped)
		for _, pid := range g.processes(p) {
			stopped[pid] = true
			_ = syscall.Kill(pid, syscall.SIGSTOP) // it may have exited
		}
		if len(stopped) == before {
			return
		}
	}
}

// resume continues children first, because su and sudo stop themselves when they find their child stopped.
func (g *Guard) resume(uid types.UID, p pause) {
	for _, pid := range slices.Backward(g.processes(p)) {
		_ = syscall.Kill(pid, syscall.SIGCONT) // it may have exited
	}
	g.record(uid, nil)
}

// deletedFiles returns the size of the deleted files that a pod has open on the disk, and the processes that have them.
func (g *Guard) deletedFiles(p pause) (bytes int64, holders []int) {
	pids, _ := g.cfg.Processes(p.Cgroup) // a pod without cgroups has no processes
	return ephemeral.DeletedFiles(pids, string(g.cfg.DataDir))
}

// freeDeleted kills the processes that keep files open which a user has deleted since the pause, if that lets the pod continue. A stopped process
// would never close them.
func (g *Guard) freeDeleted(uid types.UID, p pause, d disk) {
	bytes, holders := g.deletedFiles(p)
	if p.Resource != space || d.free[space]+bytes-p.Deleted < d.resume[space] {
		return
	}
	g.cfg.Log.Warn("killing the processes of a paused pod that keep deleted files open", "volume", p.Volume, "processes", holders)
	if i := slices.IndexFunc(g.writers[p.Volume], func(w writer) bool { return w.pod.UID == uid }); i >= 0 {
		g.cfg.Event(g.writers[p.Volume][i].pod, "Killing the processes that keep deleted files open, to free "+bytesize.Format(bytes))
	}
	for _, pid := range holders {
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
	}
}
