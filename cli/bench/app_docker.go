package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"shoal/cli/lab"
	"shoal/cli/lab/docker"
	"shoal/cli/lab/visitor"
)

// dockerTools is where `just bench` links the result of hack/tools/docker.sh.
const dockerTools = ".tools/references/docker"

// behindTraefik takes the paths of Traefik and of Docker's socket. Traefik is a container with its default settings, which include no access log.
// nginx resolves its backend only once, so under Docker it has to start after php-fpm.
const behindTraefik = `
services:
  traefik:
    image: ` + visitor.Image + `
    pull_policy: never
    command: [/traefik, --global.checkNewVersion=false, --entrypoints.web.address=:80, --providers.docker.exposedByDefault=false]
    volumes: ["%s:/traefik:ro", "%s:/var/run/docker.sock:ro"]
    ports: ["80:80"]
    depends_on: [web]
  web:
    depends_on: [php]
    labels:
      traefik.enable: "true"
      traefik.http.routers.web.rule: Host("` + visitor.Hostname + `")
      traefik.http.services.web.loadbalancer.server.port: "8080"
`

// deployWithDocker needs a lab with one idle host. Closing the lab stops the engine.
func deployWithDocker(ctx context.Context, h *hosting) error {
	host := h.app.Workers
	traefik, err := reference("traefik")
	if err != nil {
		return err
	}
	tools, err := filepath.EvalSymlinks(dockerTools)
	if err != nil {
		return fmt.Errorf("%w; `just bench` fetches it, with micromamba", err)
	}
	archive := filepath.Join(h.app.Lab.Dir, "visitor.tar")
	err = errors.Join(os.MkdirAll(host.Dir, 0o700), h.app.WriteProject(), visitor.WriteImage(archive, h.app.Layer),
		h.override(versionedApp, fmt.Sprintf(behindTraefik, traefik, filepath.Join(host.Dir, "socket"))))
	if err != nil {
		return err
	}
	engine, err := docker.Start(host.Host, tools, host.Dir, host.Cgroup+"/pods")
	if err != nil {
		return err
	}
	host.Hooks.Close = engine.Stop
	run := func(ctx context.Context, program string, args ...string) error {
		command := exec.CommandContext(ctx, docker.Program(tools, program), args...)
		command.Env = engine.Env
		return runInHost(host.Host, command)
	}
	if err := awaitSuccess(ctx, func(ctx context.Context) error { return run(ctx, "docker", "load", "--input", archive) }); err != nil {
		log, _ := os.ReadFile(filepath.Join(engine.Dir, "log")) // only for the message
		return fmt.Errorf("%w; the engine's log ends with: %s", err, log[max(0, len(log)-1000):])
	}
	args := []string{"-f", filepath.Join(h.app.Dir(), "compose.yaml")}
	for _, file := range h.app.Overrides {
		args = append(args, "-f", file)
	}
	h.up = func(ctx context.Context) error { return run(ctx, "docker-compose", append(args, "up", "--detach")...) }
	h.system = func() [][]int {
		proxy := slices.DeleteFunc(host.Processes(), func(pid int) bool { return !bytes.HasPrefix(commandLine(pid), []byte("/traefik\x00")) })
		return [][]int{append(systemProcesses(host), proxy...)}
	}
	return h.up(ctx)
}

// runInHost runs a command in a host's network namespace. The error has the command's messages, and its output unless the caller takes that.
func runInHost(host *lab.Host, command *exec.Cmd) error {
	var messages bytes.Buffer
	command.Stderr = &messages
	if command.Stdout == nil {
		command.Stdout = &messages
	}
	err := host.Do(command.Start)
	if err == nil {
		err = command.Wait()
	}
	if err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, bytes.TrimSpace(messages.Bytes()))
	}
	return nil
}
