package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"

	"shoal/sim/lab/faults"
)

const (
	sideDocker = "docker"
	sideShoal  = "shoal"
)

// startWitness records each start of a container, on both sides. It is outside the cluster, because a volume would tie a service to its node.
// It looks at processes and their files through /proc, so it also sees those of a host that is cut off.
type startWitness struct {
	url    string
	mu     sync.Mutex
	starts map[witnessKey][]containerStart
}

type witnessKey struct{ side, project, service string }

type containerStart struct {
	id  string
	pid int
	// host is the address from which the report came.
	host string
	// found are the files in /data at the start, and beside the hosts of the service's containers that ran then.
	found, beside []string
	err           error
}

func newStartWitness(t *testing.T, c *cluster) *startWitness {
	w := &startWitness{starts: map[witnessKey][]containerStart{}}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{side}/{project}/{service}/{id}", w.report)
	w.url = "http://" + c.serveOutside(t, nil, mux)
	return w
}

// report leaves a file in the container's mount, as a server leaves its PID file, and a scheduled run its dump.
func (w *startWitness) report(_ http.ResponseWriter, r *http.Request) {
	key := witnessKey{r.PathValue("side"), r.PathValue("project"), r.PathValue("service")}
	start := containerStart{id: r.PathValue("id")}
	start.host, _, _ = net.SplitHostPort(r.RemoteAddr) // the server wrote it
	start.pid = findProcess(start.id)
	w.mu.Lock()
	earlier := w.starts[key]
	if slices.ContainsFunc(earlier, func(s containerStart) bool { return s.id == start.id }) { // the answer was lost
		w.mu.Unlock()
		return
	}
	for _, other := range earlier {
		if other.runs() {
			start.beside = append(start.beside, other.host)
		}
	}
	w.starts[key] = append(earlier, start)
	w.mu.Unlock()
	found, err := start.files() // without the lock, because a volume can hang
	if err == nil {
		err = start.write(fmt.Sprint(startFile, len(earlier)))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.starts[key][len(earlier)].found, w.starts[key][len(earlier)].err = found, err
}

// startFile begins the names of the files that report writes.
const startFile = "start-"

func (w *startWitness) startsOf(key witnessKey) []containerStart {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.starts[key])
}

func (w *startWitness) running(key witnessKey) []containerStart {
	return slices.DeleteFunc(w.startsOf(key), func(s containerStart) bool { return !s.runs() })
}

// findProcess returns the process whose last argument is id, or 0.
func findProcess(id string) int {
	entries, _ := os.ReadDir("/proc") // without entries, nothing is found
	for _, entry := range slices.Backward(entries) {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && hasLastArgument(pid, id) {
			return pid
		}
	}
	return 0
}

func hasLastArgument(pid int, id string) bool {
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // the process may have exited
	return bytes.HasSuffix(line, []byte("\x00"+id+"\x00"))
}

func (s containerStart) runs() bool { return faults.Runs(s.pid) && hasLastArgument(s.pid, s.id) }

func (s containerStart) data() string { return fmt.Sprintf("/proc/%d/root/data", s.pid) }

// files returns the whole files in /data. Each holds its name.
func (s containerStart) files() (names []string, err error) {
	entries, err := os.ReadDir(s.data())
	if errors.Is(err, fs.ErrNotExist) && s.runs() { // the service has no mount
		return nil, nil
	}
	for _, entry := range entries {
		if content, _ := os.ReadFile(filepath.Join(s.data(), entry.Name())); string(content) == entry.Name() { // a damaged file is a missing one
			names = append(names, entry.Name())
		}
	}
	return names, err
}

// write syncs the file and its directory, as a program must whose files are to survive a power cut.
func (s containerStart) write(name string) error {
	dir, err := os.Open(s.data())
	if errors.Is(err, fs.ErrNotExist) && s.runs() { // the service has no mount
		return nil
	} else if err != nil {
		return err
	}
	defer dir.Close()
	file, err := os.Create(filepath.Join(s.data(), name))
	if err != nil {
		return err
	}
	_, err = file.WriteString(name)
	return errors.Join(err, file.Sync(), file.Close(), dir.Sync())
}
