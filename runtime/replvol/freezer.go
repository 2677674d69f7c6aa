package replvol

import (
	"errors"
	"io/fs"
	"log/slog"
	"sync"

	"shoal/runtime/containerd/fence"
	"shoal/runtime/replvol/control"
)

// freezer stops pods for their volumes. A pod with several runs when all of them let it.
type freezer struct {
	dir fence.Dir
	log *slog.Logger

	mu     sync.Mutex
	frozen map[string]map[string]bool // by UID, the targets of the volumes that want it so
}

func newFreezer(c Config) *freezer {
	return &freezer{dir: fence.Dir(c.StateDir), log: c.Log, frozen: map[string]map[string]bool{}}
}

func (f *freezer) set(pods []control.Pod, frozen bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, pod := range pods {
		if frozen {
			if f.frozen[pod.UID] == nil {
				f.frozen[pod.UID] = map[string]bool{}
			}
			f.frozen[pod.UID][pod.Target] = true
		} else if delete(f.frozen[pod.UID], pod.Target); len(f.frozen[pod.UID]) > 0 {
			continue
		} else {
			delete(f.frozen, pod.UID)
		}
		apply := f.dir.Thaw
		if frozen {
			apply = f.dir.Freeze
		}
		f.with(pod, func(p fence.Pod) error { return apply(p, fence.VolumeLease) })
	}
}

// kill ends pods that have lost a volume, which are frozen. Processes that wait for it die when its device has failed.
func (f *freezer) kill(pods []control.Pod) {
	for _, pod := range pods {
		f.with(pod, f.dir.Expel)
	}
	f.set(pods, false)
}

// with passes over a pod that the fence does not list: it has no processes, or no claim that another pod could have.
func (f *freezer) with(pod control.Pod, do func(fence.Pod) error) {
	listed, err := f.dir.Pod(pod.UID)
	if err == nil {
		err = do(listed)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Error("cannot freeze, thaw or kill pod", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	}
}
