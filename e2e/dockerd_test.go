package e2e

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/docker"
)

// dockerd is Debian's Docker on a host of a lab.
type dockerd struct {
	host       *lab.Host
	tools, dir string
	env        []string
	// reboot kills the daemon with its containers, and starts it again on its data.
	reboot func() error
}

func startDockerd(t *testing.T, host *lab.Host) *dockerd {
	t.Helper()
	root, err := cached("tools/docker.sh")
	must(t, err)
	dir, err := os.MkdirTemp("", "dockerd-") // short, for the socket
	must(t, err)
	cgroup := "shoal-oracle-" + rand.Text()
	engine, err := docker.Start(host, root, dir, cgroup)
	must(t, err)
	d := &dockerd{host: host, tools: root, dir: dir, env: engine.Env}
	d.reboot = func() error {
		if err := engine.Stop(); err != nil {
			return err
		}
		next, err := docker.Start(host, root, dir, cgroup)
		if err == nil {
			engine = next
		}
		return err
	}
	t.Cleanup(func() {
		must(t, engine.Stop())
		if t.Failed() {
			text := read(t, filepath.Join(dir, "log"))
			t.Logf("dockerd:\n%s", text[max(0, len(text)-2000):])
		}
		must(t, os.RemoveAll(dir))
		polling.Until(t, often, soon, "Docker's cgroups are removed", func(context.Context) error { return removeCgroups(cgroup) })
	})
	polling.Until(t, often, soon, "Docker has the test image", func(ctx context.Context) error {
		_, err := d.run(ctx, "", "docker", "load", "--input", tools.image)
		return err
	})
	return d
}

func removeCgroups(name string) (err error) {
	tops, _ := filepath.Glob("/sys/fs/cgroup/*/" + name) // the pattern is valid
	var dirs []string
	for _, top := range append(tops, "/sys/fs/cgroup/"+name) {
		_ = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error { // one version of cgroups has no such directory
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return nil
		})
	}
	for _, dir := range slices.Backward(dirs) {
		if failed := os.Remove(dir); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// run runs docker or docker-compose in a directory, and returns both streams.
func (d *dockerd) run(ctx context.Context, dir, program string, args ...string) (string, error) {
	return runProgram(ctx, d.host, dir, d.env, docker.Program(d.tools, program), args...)
}

func runProgram(ctx context.Context, host *lab.Host, dir string, env []string, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*soon)
	defer cancel()
	var out bytes.Buffer
	command := exec.CommandContext(ctx, program, args...)
	command.Dir = dir
	command.Env = env
	command.Stdout = &out
	command.Stderr = &out
	err := host.Do(command.Start)
	if err == nil {
		err = command.Wait()
	}
	if err != nil {
		err = fmt.Errorf("%s %v: %w\n%s", filepath.Base(program), args, err, &out)
	}
	return out.String(), err
}
