package pods

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"strconv"

	corev1 "k8s.io/api/core/v1"
)

// paths locates the agent's files for pods.
type paths struct{ root, logDir, linkDir string }

func (p paths) pods() string { return filepath.Join(p.root, "pods") }

func (p paths) pod(uid string) string { return filepath.Join(p.root, "pods", uid) }

func (p paths) etc(uid string) string { return filepath.Join(p.pod(uid), "etc") }

func (p paths) logs(pod *corev1.Pod) string {
	return filepath.Join(p.logDir, pod.Namespace+"_"+pod.Name+"_"+string(pod.UID))
}

func (p paths) log(pod *corev1.Pod, container string, attempt int) string {
	return filepath.Join(p.logs(pod), container, strconv.Itoa(attempt)+".log")
}

// imageVolumes returns the directory for the volumes that a container's image declares.
func (p paths) imageVolumes(uid, container string) string {
	return filepath.Join(p.pod(uid), "containers", container, "image-volumes")
}

// imageVolume is named after the path in the container, because the container's next image may declare other volumes.
func (p paths) imageVolume(uid, container, target string) string {
	sum := sha256.Sum256([]byte(target))
	return filepath.Join(p.imageVolumes(uid, container), hex.EncodeToString(sum[:16]))
}

func (p paths) message(uid, container string, attempt int) string {
	return filepath.Join(p.pod(uid), "containers", container, strconv.Itoa(attempt)+".message")
}

// removeOldLogs removes the log of attempt-2 when an attempt starts, so that only the previous attempt's log remains.
func removeOldLogs(p paths, pod *corev1.Pod, container string, attempt int) {
	if attempt < 2 {
		return
	}
	old, err := filepath.Glob(p.log(pod, container, attempt-2) + "*")
	if err != nil {
		return // only for a malformed pattern
	}
	for _, path := range append(old, p.message(string(pod.UID), container, attempt-2)) {
		_ = os.Remove(path) // swept with the pod at the latest
	}
}

// CurrentLog returns the attempt whose log belongs to a container status, or with previous the attempt before it. ok is false if
// there is no such attempt.
func CurrentLog(s *corev1.ContainerStatus, previous bool) (attempt int, ok bool) {
	attempt = int(s.RestartCount)
	ran := s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil
	if previous && s.State.Waiting == nil {
		return attempt - 1, attempt > 0
	}
	return attempt, ran
}
