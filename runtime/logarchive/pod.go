package logarchive

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/logapi"
	"shoal/internal/rules/composepod"
)

const podFile = "pod.json"

// Pod is what queries select by. It is the content of podFile.
type Pod struct {
	Namespace string `json:"namespace"`
	// NamespaceUID is empty if it is not known. Then only users with the cluster-wide permission see the logs.
	NamespaceUID string            `json:"namespaceUID,omitempty"`
	Name         string            `json:"name"`
	UID          string            `json:"uid"`
	Labels       map[string]string `json:"labels,omitempty"`
	// Owners begin with the pod's controller, and end with the topmost.
	Owners []logapi.Target `json:"owners,omitempty"`
	// Discarded is set by Archive.Discard.
	Discarded bool `json:"discarded,omitempty"`
}

// Describe derives a Deployment or CronJob from the name of the pod's controller, because a guest may read neither ReplicaSets nor Jobs.
func Describe(pod *corev1.Pod) Pod {
	meta := Pod{Namespace: pod.Namespace, Name: pod.Name, UID: string(pod.UID), Labels: pod.Labels}
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return meta
	}
	meta.Owners = []logapi.Target{{Kind: owner.Kind, Name: owner.Name}}
	dash := strings.LastIndexByte(owner.Name, '-')
	if dash <= 0 {
		return meta
	}
	switch suffix := owner.Name[dash+1:]; {
	case owner.Kind == "ReplicaSet" && suffix == pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey]:
		meta.Owners = append(meta.Owners, logapi.Target{Kind: "Deployment", Name: owner.Name[:dash]})
	case owner.Kind == "Job" && isScheduledTime(suffix, pod.CreationTimestamp.Time):
		meta.Owners = append(meta.Owners, logapi.Target{Kind: "CronJob", Name: owner.Name[:dash]})
	}
	return meta
}

// isScheduledTime recognizes the suffix of a CronJob's Job, which is its time in minutes since 1970.
func isScheduledTime(suffix string, created time.Time) bool {
	minutes, err := strconv.ParseInt(suffix, 10, 32)
	return err == nil && created.Sub(time.Unix(minutes*60, 0)).Abs() < 400*24*time.Hour
}

func (p *Pod) workload() string {
	top := p.Name
	if len(p.Owners) > 0 {
		top = p.Owners[len(p.Owners)-1].Name
	}
	return cmp.Or(p.Labels[composepod.ServiceLabel], top)
}

// retentionGroup is the workload for the size limit. Jobs and pods without an owner tend to have a new name each time, so those of a
// namespace share one group: otherwise each would be too small to ever lose a file.
func (p *Pod) retentionGroup() string {
	if len(p.Owners) == 0 || p.Owners[len(p.Owners)-1].Kind == "Job" {
		return ""
	}
	top := p.Owners[len(p.Owners)-1]
	return top.Kind + "/" + top.Name
}

func (p *pod) matches(target logapi.Target) bool {
	if p.isAccess() || target.IsRoute() {
		return p.isAccess() && len(p.Owners) > 0 && target.Names(p.Owners[0], p.Labels[composepod.ServiceLabel])
	}
	if target.IsService(p.Labels[composepod.ServiceLabel]) {
		return true
	}
	named := func(t logapi.Target) bool {
		return t.Name == target.Name && (target.Kind == "" || t.Kind == target.Kind)
	}
	return named(logapi.Target{Kind: "Pod", Name: p.Name}) || slices.ContainsFunc(p.Owners, named)
}

// Exit is how a container ended.
type Exit struct {
	Time      time.Time
	Code      int
	OOMKilled bool
	// Stopped means that the pod was being deleted, so the code is no failure.
	Stopped bool
}

func (e *Exit) failed() bool { return e != nil && e.Code != 0 && !e.Stopped }

func (e *Exit) reason() string {
	switch {
	case e.OOMKilled:
		return "OOMKilled"
	case e.Code != 0:
		return "Error"
	}
	return "Completed"
}

// pod is the index of one directory. The archive's lock guards it and its runs.
type pod struct {
	Pod
	dir  string // the directory's name
	runs map[runKey]*run
	// described means that Pod has more than the directory's name says, and saved that podFile is written.
	described, saved bool
	// tracked means that the agent has the pod.
	tracked bool
}

type runKey struct {
	container string
	attempt   int
}

// run is the log of one attempt of a container.
type run struct {
	runKey
	pod      *pod
	segments []segment // oldest first
	// trimmed is the newest segment that was deleted. It keeps Maintain from linking a live file again.
	trimmed *segment
	exit    *Exit
	// live means that the pod's log directory has files of the run, or will have.
	live    bool
	retired time.Time
	// lost means that the last files could not be archived.
	lost bool
	// unwritten is of an access log. It changes only under both locks.
	unwritten unwritten
	// version grows with each change that the live file does not show.
	version int
}

func (p *pod) run(container string, attempt int) *run {
	key := runKey{container, attempt}
	if p.runs[key] == nil {
		p.runs[key] = &run{runKey: key, pod: p}
	}
	return p.runs[key]
}

// pod returns the index of a directory, which need not exist. The caller holds the lock.
func (a *Archive) pod(dir string) *pod {
	if p := a.pods[dir]; p != nil {
		return p
	}
	p := &pod{dir: dir, runs: map[runKey]*run{}}
	if data, err := os.ReadFile(filepath.Join(a.Dir, dir, podFile)); err == nil && json.Unmarshal(data, &p.Pod) == nil && p.UID != "" {
		p.described = true
		p.saved = true
	} else if parts := strings.Split(dir, "_"); len(parts) == 3 { // a pod that started without an archive, or a power loss
		p.Pod = Pod{Namespace: parts[0], Name: parts[1], UID: parts[2]}
	}
	a.loadArchived(p)
	a.loadLive(p)
	a.pods[dir] = p
	a.version++
	return p
}

func (a *Archive) loadArchived(p *pod) {
	entries, _ := os.ReadDir(filepath.Join(a.Dir, p.dir)) // a new pod has no directory
	for _, entry := range entries {
		path := filepath.Join(a.Dir, p.dir, entry.Name())
		if strings.HasSuffix(path, tempSuffix) {
			_ = os.Remove(path) // or it goes with the directory
		} else {
			p.addFile(path)
		}
	}
	for _, r := range p.runs {
		// A crash may have left a file beside its compressed form, or beside the record of its deletion.
		slices.SortStableFunc(r.segments, func(x, y segment) int { return x.seq - y.seq })
		var kept []segment
		for _, s := range r.segments {
			twin := slices.ContainsFunc(r.segments, func(t segment) bool { return t.seq == s.seq && t.compressed && !s.compressed })
			if twin || r.trimmed != nil && s.seq <= r.trimmed.seq {
				a.remove(r, r.segmentName(s))
			} else {
				kept = append(kept, s)
			}
		}
		r.segments = kept
	}
}

// loadLive finds CONTAINER/ATTEMPT.log and its rotated files.
func (a *Archive) loadLive(p *pod) {
	containers, _ := os.ReadDir(a.liveDir(p)) // a deleted pod has no directory
	for _, container := range containers {
		files, _ := os.ReadDir(filepath.Join(a.liveDir(p), container.Name()))
		for _, file := range files {
			number, _, isLog := strings.Cut(file.Name(), ".log")
			if attempt, err := strconv.Atoi(number); isLog && err == nil {
				p.run(container.Name(), attempt).live = true
			}
		}
	}
}

func (a *Archive) savePod(p *pod) error {
	if p.saved {
		return nil
	}
	dir := filepath.Join(a.Dir, p.dir)
	if !p.described {
		return os.MkdirAll(dir, 0o700)
	}
	err := a.write(dir, podFile, p.Pod)
	p.saved = err == nil
	return err
}

func (a *Archive) path(r *run, name string) string { return filepath.Join(a.Dir, r.pod.dir, name) }

// touch creates a file whose name is its content.
func (a *Archive) touch(r *run, name string) error {
	if a.dropped {
		return nil
	}
	if err := a.savePod(r.pod); err != nil {
		return err
	}
	return os.WriteFile(a.path(r, name), nil, 0o600)
}

func (a *Archive) remove(r *run, name string) {
	if err := os.Remove(a.path(r, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.Log.Warn("cannot delete a file of the log archive", "error", err)
	}
}
