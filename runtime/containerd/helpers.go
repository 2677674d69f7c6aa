//go:build linux

package containerd

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"shoal/internal/rules/protocol"
	"shoal/runtime/containerd/fence"
)

// A helper is a process that a peer starts, and that outlives the peer: the daemon, a shim, a log writer. Helpers and pods also outlive
// upgrades, so they can be many releases older than their peer.
//
// The daemon has the protocol level of its build in its environment. The record of a sandbox or container has the level of the peer that created
// it, and a container's shim is of the same build. Whatever has no level is older, and is judged by its traits.

// levelVariable begins the entry of the daemon's environment that has its level.
const levelVariable = "SHOAL_HELPER_LEVEL="

// CheckHelpers fails if a state directory has helpers or pods that are too old for this binary. The error names them, and the way forward.
// CheckHelpers changes nothing, and may run beside the directory's peer. It ignores what it cannot read.
func CheckHelpers(stateDir string) error {
	var found []string
	way := "this host needs a reboot: run `peer node reboot HOST` with the installed version, then upgrade again"
	if fence.Dir(stateDir).Unsigned() {
		// The last peer has started its helpers in its own systemd unit, and would do so again after a reboot.
		found = helpersOf(stateDir)
		way = fmt.Sprintf("this host's release is too old: upgrade to %s first, or install %s by hand and reboot", protocol.Oldest, protocol.Current)
	} else if daemon, pid := findDaemon(stateDir); daemon != nil {
		defer daemon.Close()
		if !canFreeze(pid) {
			found = append(found, describeProcess("peer-containerd", pid))
		}
	}
	l := &link{config: Config{StateDir: stateDir}}
	found = append(found, l.oldPods()...)
	if len(found) == 0 {
		return nil
	}
	// A peer that stages this binary shows only the first 200 characters, so the way forward comes first.
	return fmt.Errorf("%s; nothing was changed. An old release started %s", way, firstOf(found))
}

// firstOf joins the first few names, and counts the others.
func firstOf(names []string) string {
	const shown = 3
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

func describeProcess(name string, pid int) string { return fmt.Sprintf("%s (process %d)", name, pid) }

// freezeHelp is in the help of every daemon that has no level, and whose watchdog can freeze pods. Any other watchdog would kill them.
const freezeHelp = "at which they are frozen or killed"

// canFreeze reports whether a daemon's watchdog freezes pods. Without a level, only the daemon's binary tells.
func canFreeze(pid int) bool {
	if slices.ContainsFunc(procStrings(pid, "environ"), func(entry string) bool { return strings.HasPrefix(entry, levelVariable) }) {
		return true
	}
	binary, err := os.Open(fmt.Sprintf("/proc/%d/exe", pid))
	if err != nil {
		return true // it has exited
	}
	defer binary.Close()
	reader := bufio.NewReaderSize(binary, 64<<10)
	for {
		window, err := reader.Peek(reader.Size())
		if found := bytes.Contains(window, []byte(freezeHelp)); found || err != nil {
			return found || !errors.Is(err, io.EOF)
		}
		_, _ = reader.Discard(len(window) - len(freezeHelp)) // these bytes are buffered; the windows overlap
	}
}

// helpersOf describes the running helpers of a state directory.
func helpersOf(stateDir string) (found []string) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		args := procStrings(pid, "cmdline")
		// A log writer has the directory in a URL, with escaped slashes.
		if !slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, filepath.Base(stateDir)) }) {
			continue
		}
		if name := filepath.Base(strings.TrimSuffix(args[0], asKubelet)); strings.HasPrefix(name, "peer-") {
			found = append(found, describeProcess(name, pid))
		}
	}
	return found
}

// oldPods describes the pods that are too old.
func (l *link) oldPods() (found []string) {
	entries, _ := os.ReadDir(l.sandboxDir(""))
	for _, entry := range entries {
		var stored struct {
			sandbox
			ShimAddress string
			Limits      *struct{}
		}
		stored.dir = l.sandboxDir(entry.Name())
		if readJSON(filepath.Join(stored.dir, sandboxFile), &stored) != nil || stored.Level != 0 || !stored.intact() {
			continue
		}
		// The engine cannot stop a shim that belongs to one pod, and cannot weigh a pod whose limits it does not know.
		if listens(strings.TrimPrefix(stored.ShimAddress, "unix://")) || stored.Limits == nil {
			found = append(found, "the pod "+stored.Namespace+"/"+stored.Name)
		}
	}
	return found
}

func listens(socket string) bool {
	conn, err := net.Dial("unix", socket)
	if err == nil {
		conn.Close()
	}
	return err == nil
}
