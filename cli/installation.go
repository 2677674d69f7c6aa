package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/peer/ops/adminapi"
	"shoal/peer/pki"
)

const (
	configDir    = "/etc/shoal"
	unitName     = "peer.service"
	unitFile     = "/etc/systemd/system/" + unitName
	networkdFile = "/etc/systemd/networkd.conf.d/50-shoal.conf"
	// installedList names what hack/release/package/install.sh has made, one a line, directories with a slash at the end. It lies below the same
	// prefix as the program.
	installedList = "share/shoal/installed"
)

// installation is how Shoal came onto this host.
type installation struct {
	dataDir  string
	main     bool     // dataDir is that of the host's one peer, not of a further one
	files    []string // to be removed with it; none if a package has them
	dirs     []string // that were made for them, the deepest first
	packaged bool
	program  string
}

// findInstallation reads what was installed. The data directory is the one given, or that of the configuration file if nothing was said and the
// usual one does not exist.
func findInstallation(dataDir string) (*installation, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	here := &installation{dataDir: dataDir, program: program, packaged: filepath.Dir(program) == "/usr/bin"}
	configured := configuredDataDir()
	if _, err := os.Stat(dataDir); dataDir == pki.DefaultDataDir && errors.Is(err, fs.ErrNotExist) {
		here.dataDir = configured
	}
	here.main = filepath.Clean(here.dataDir) == filepath.Clean(configured)
	if here.packaged || !here.main {
		return here, nil
	}
	prefix := filepath.Dir(filepath.Dir(program))
	list, err := os.ReadFile(filepath.Join(prefix, installedList))
	switch {
	case err == nil:
		here.files, here.dirs = installed(string(list))
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case prefix == "/usr/local": // copied there by hand
		here.files = []string{program, unitFile, networkdFile}
	}
	if len(here.files) > 0 {
		here.files = append(here.files, configDir)
	}
	here.files = slices.DeleteFunc(here.files, func(path string) bool {
		_, err := os.Lstat(path)
		return err != nil
	})
	return here, nil
}

// installed reads the list of what was installed. A line is one path, whatever is in it: what it names is deleted.
func installed(list string) (files, dirs []string) {
	for line := range strings.Lines(list) {
		path := strings.TrimRight(line, "\r\n")
		folder, isOne := strings.CutSuffix(path, "/")
		switch {
		case !filepath.IsAbs(path) || folder == "":
		case isOne:
			dirs = append(dirs, folder)
		default:
			files = append(files, path)
		}
	}
	return files, dirs
}

// configuredDataDir is what the configuration file says, if there is one that can be read.
func configuredDataDir() string {
	entries, err := readConfig(filepath.Join(configDir, "peer.yaml"))
	if err != nil {
		return pki.DefaultDataDir
	}
	for _, entry := range entries {
		if text, ok := entry.value.(string); ok && strings.EqualFold(entry.key, "data-dir") {
			return text
		}
	}
	return pki.DefaultDataDir
}

// remove deletes the installed files, and their directories unless others use them by now.
func (i *installation) remove(ctx context.Context) error {
	for _, path := range i.files {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	for _, path := range i.dirs {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTEMPTY) {
			return err
		}
	}
	if len(i.files) > 0 && systemdRuns() {
		return systemctl(ctx, "daemon-reload")
	}
	return nil
}

// except names what stays.
func (i *installation) except() string {
	_, err := os.Lstat(i.program)
	switch {
	case i.packaged:
		return ", except the package: remove it with `apt purge shoal` or `dnf remove shoal`"
	case err != nil:
		return ""
	default:
		return ", except " + i.program
	}
}

// unit is the systemd unit that runs the peer; the zero value is none.
type unit struct{ name string }

func systemdRuns() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil
}

func systemctl(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}

// findUnit looks whether the unit runs this process or, if there is none, would start the host's one peer.
func findUnit(ctx context.Context, process int, main bool) (unit, error) {
	if !systemdRuns() {
		return unit{}, nil
	}
	out, err := exec.CommandContext(ctx, "systemctl", "show", "--property=LoadState,MainPID", unitName).Output()
	if err != nil {
		return unit{}, fmt.Errorf("ask systemd for %s: %w", unitName, err)
	}
	properties := strings.Fields(string(out))
	runsIt := process != 0 && slices.Contains(properties, "MainPID="+strconv.Itoa(process))
	if slices.Contains(properties, "LoadState=loaded") && (runsIt || process == 0 && main) {
		return unit{unitName}, nil
	}
	return unit{}, nil
}

// stop ends the unit, and keeps it from being started at the next boot if it is to go.
func (u unit) stop(ctx context.Context, disable bool) error {
	if u.name == "" {
		return nil
	}
	if err := systemctl(ctx, "stop", u.name); err != nil || !disable {
		return err
	}
	return systemctl(ctx, "disable", u.name)
}

// endTimeout is how long a peer may take to hand over what it leads.
const endTimeout = 30 * time.Second

// awaitEnd asks the peer's process to end, if it still runs, and locks the data directory against another start. One that has left its cluster
// gives the lock back before it has deleted what tied it to that.
func awaitEnd(ctx context.Context, socket string, process int) (net.Listener, error) {
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	for asked := false; ; {
		lock, err := adminapi.Listen(socket)
		switch {
		case err == nil && ended(process):
			return lock, nil
		case err == nil:
			_ = lock.Close()
		case !errors.Is(err, adminapi.ErrRunning):
			return nil, err
		case !asked && process != 0:
			asked = true
			if err := syscall.Kill(process, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
				return nil, fmt.Errorf("stop the peer: %w", err)
			}
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("the peer (process %d) did not exit within %v: stop it, then run this command again", process, endTimeout)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// ended reports whether a process has, with all of its threads; who started it may not have asked for its status yet. /proc calls it a zombie
// as soon as its first thread is one, while the last is still closing what it had open.
func ended(process int) bool {
	fd, err := unix.PidfdOpen(process, 0)
	if err != nil {
		return true
	}
	defer unix.Close(fd)
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return err == nil && n > 0
}
