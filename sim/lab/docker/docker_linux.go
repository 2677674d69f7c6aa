package docker

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"shoal/sim/lab"
)

// Engine is a running dockerd. It has its host's network namespace, and mount and PID namespaces of its own.
type Engine struct {
	// Dir has the engine's data and its files "socket" and "log".
	Dir string
	// Env makes docker and docker-compose use the engine.
	Env []string

	daemon *exec.Cmd
}

// script gets the daemon's directory, its PATH and its cgroup. The PATH has no modprobe.
const script = `
mount --make-rprivate /
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /opt
echo "{\"deprecated-key-path\": \"$1/key.json\"}" >"$1/daemon.json"
PATH=$2 exec dockerd --config-file "$1/daemon.json" --data-root "$1/data" --exec-root /run/d --pidfile /run/d.pid -H "unix://$1/socket" \
    --cgroup-parent "/$3" --exec-opt native.cgroupdriver=cgroupfs --dns 127.0.0.1`

// Start does not wait until the engine responds. tools is the directory that hack/tools/docker.sh prints. The path of dir must be short enough for a
// socket. The caller removes dir and the containers' parent cgroup.
func Start(host *lab.Host, tools, dir, cgroup string) (*Engine, error) {
	libraries, _ := filepath.Glob(tools + "/root/lib/*-linux-gnu") // the patterns are valid
	more, _ := filepath.Glob(tools + "/root/usr/lib/*-linux-gnu")
	if len(more) != 1 {
		return nil, fmt.Errorf("%s has %d directories with Docker's libraries, not one", tools, len(more))
	}
	e := &Engine{Dir: dir, Env: []string{
		"DOCKER_HOST=unix://" + dir + "/socket", "DOCKER_CONFIG=" + dir, "HOME=" + dir, "PATH=" + os.Getenv("PATH"),
		"LD_LIBRARY_PATH=" + more[0] + ":" + append(libraries, more...)[0], "XTABLES_LIBDIR=" + more[0] + "/xtables",
	}}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	e.daemon = exec.Command("bash", "-ec", script, "dockerd", dir, tools+"/root/usr/bin:"+tools+"/root/usr/sbin", cgroup)
	e.daemon.Env = e.Env
	e.daemon.Stdout = log
	e.daemon.Stderr = log
	// The daemon has PID 1, so its containers and mounts end with it.
	e.daemon.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID}
	return e, host.Do(e.daemon.Start)
}

// Stop kills the engine with its containers.
func (e *Engine) Stop() error {
	if err := e.daemon.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	_ = e.daemon.Wait() // it was killed
	return nil
}

// Program returns the path of docker or docker-compose.
func Program(tools, name string) string {
	if name == "docker" {
		return filepath.Join(tools, "root/usr/bin/docker")
	}
	return filepath.Join(tools, name)
}
