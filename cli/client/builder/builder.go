// Package builder builds the images of Compose services with the user's Docker, Podman or Buildah.
package builder

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/internal/warning"
)

// Builder is the name of a command that builds images.
type Builder string

// The builders, in the order of preference.
const (
	Docker  Builder = "docker"
	Podman  Builder = "podman"
	Buildah Builder = "buildah"
)

// Find returns the named builder, or without a name the first that works.
func Find(ctx context.Context, name string) (Builder, error) {
	candidates := []Builder{Docker, Podman, Buildah}
	if name != "" {
		if !slices.Contains(candidates, Builder(name)) {
			return "", fmt.Errorf("--builder %s: use docker, podman or buildah", name)
		}
		candidates = []Builder{Builder(name)}
	}
	var failures []error
	for _, b := range candidates {
		err := b.check(ctx)
		if err == nil {
			return b, nil
		}
		failures = append(failures, fmt.Errorf("  %s: %w", b, err))
	}
	return "", fmt.Errorf("no builder works: install Docker with buildx, Podman or Buildah\n%w", errors.Join(failures...))
}

func (b Builder) check(ctx context.Context) error {
	// Docker's version command also asks the daemon.
	if out, err := exec.CommandContext(ctx, string(b), "version").CombinedOutput(); err != nil {
		return withLastLine(err, out)
	}
	if b != Docker {
		return nil
	}
	out, err := exec.CommandContext(ctx, string(b), "buildx", "version").CombinedOutput()
	if err == nil && strings.Contains(string(out), "buildah") {
		return errors.New("it is Podman under another name")
	}
	return withLastLine(err, out)
}

func withLastLine(err error, output []byte) error {
	text := strings.TrimSpace(string(output))
	if err == nil || text == "" {
		return err
	}
	return fmt.Errorf("%w: %s", err, text[strings.LastIndexByte(text, '\n')+1:])
}

// Job is one image for one platform.
type Job struct {
	Project *types.Project
	Build   *types.BuildConfig
	// Platform is for example "linux/amd64".
	Platform string
	// Tag names the image in the builder's store.
	Tag string
	// Pull updates the base images.
	Pull bool
	// Bases are the tags of other builds in the builder's store, by the names that the Dockerfile has for them.
	Bases map[string]string
}

// Build builds an image, and returns its ID, which stays the same while the builder's cache serves every step. The builder's output goes to log.
// Docker gets no temporary file, because its snap has a /tmp of its own.
func (b Builder) Build(ctx context.Context, job Job, log io.Writer) (id string, err error) {
	if b != Docker && len(job.Build.CacheFrom)+len(job.Build.CacheTo) > 0 {
		warning.Cost.Printf(log, "cache_from and cache_to are ignored with %s", b)
	}
	if b == Podman && runtime.GOOS != "linux" {
		var dir string
		if dir, err = os.MkdirTemp("", "peer-build-"); err != nil {
			return "", err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
		if job, err = job.withSecretFiles(dir); err != nil {
			return "", err
		}
	}
	args, env := b.arguments(job)
	command := exec.CommandContext(ctx, string(b), args...)
	command.Env = append(os.Environ(), env...)
	command.Stdin = strings.NewReader(job.Build.DockerfileInline)
	command.Stdout = log
	command.Stderr = log
	if err := command.Run(); err != nil {
		return "", fmt.Errorf("%s could not build the image for %s: %w", b, job.Platform, err)
	}
	return b.imageID(ctx, job.Tag)
}

// withSecretFiles writes the secrets that come from variables into dir. Podman's remote client would pass them on empty.
func (job Job) withSecretFiles(dir string) (Job, error) {
	project := &types.Project{Secrets: maps.Clone(job.Project.Secrets)}
	for i, use := range job.Build.Secrets {
		if secret := project.Secrets[use.Source]; secret.Environment != "" {
			file := filepath.Join(dir, strconv.Itoa(i))
			if err := os.WriteFile(file, []byte(secret.Content), 0o600); err != nil {
				return job, err
			}
			project.Secrets[use.Source] = types.SecretConfig{File: file}
		}
	}
	job.Project = project
	return job, nil
}

func (b Builder) imageID(ctx context.Context, tag string) (string, error) {
	args := []string{"image", "inspect", "--format={{.Id}}", tag}
	if b == Buildah {
		args = []string{"inspect", "--type=image", "--format={{.FromImageID}}", tag}
	}
	var stderr bytes.Buffer
	command := exec.CommandContext(ctx, string(b), args...)
	command.Stderr = &stderr
	out, err := command.Output()
	id := strings.TrimPrefix(strings.TrimSpace(string(out)), "sha256:")
	if err == nil && id == "" {
		err = errors.New("it is empty")
	}
	if err != nil {
		return "", fmt.Errorf("%s reported no image ID: %w", b, withLastLine(err, stderr.Bytes()))
	}
	return "sha256:" + id, nil
}

// arguments returns the command line of a build, and the variables that it needs.
func (b Builder) arguments(job Job) (args, env []string) {
	build := job.Build
	add := func(flag string, values ...string) {
		for _, value := range values {
			if value != "" {
				args = append(args, flag+"="+value)
			}
		}
	}
	if b == Docker {
		// An attestation has the time of the build, so every build would be a new image.
		args, env = []string{"buildx", "build", "--load"}, []string{"BUILDX_NO_DEFAULT_ATTESTATIONS=1"}
		add("--cache-from", build.CacheFrom...)
		add("--cache-to", build.CacheTo...)
	} else {
		args = []string{"build", "--layers", "--format=docker"} // the OCI format drops HEALTHCHECK
	}
	add("--platform", job.Platform)
	add("--tag", job.Tag)
	add("--file", dockerfile(build))
	add("--target", build.Target)
	add("--network", build.Network)
	add("--build-arg", pairs(build.Args.ToMapping())...)
	add("--label", pairs(build.Labels)...)
	contexts := map[string]string{}
	maps.Copy(contexts, build.AdditionalContexts)
	for name, tag := range job.Bases {
		contexts[name] = "docker-image://" + tag
	}
	add("--build-context", pairs(contexts)...)
	add("--add-host", slices.Sorted(slices.Values(build.ExtraHosts.AsList(":")))...)
	if build.ShmSize > 0 {
		add("--shm-size", fmt.Sprint(int64(build.ShmSize)))
	}
	for _, key := range build.SSH {
		add("--ssh", strings.TrimSuffix(key.ID+"="+key.Path, "="))
	}
	for _, use := range build.Secrets {
		id, secret := cmp.Or(use.Target, use.Source), job.Project.Secrets[use.Source]
		if secret.Environment == "" {
			add("--secret", "id="+id+",src="+secret.File)
			continue
		}
		add("--secret", "id="+id+",env="+secret.Environment)
		env = append(env, secret.Environment+"="+secret.Content)
	}
	if build.NoCache {
		args = append(args, "--no-cache")
	}
	if (build.Pull || job.Pull) && len(job.Bases) == 0 { // no registry has the bases
		args = append(args, map[bool]string{true: "--pull", false: "--pull=always"}[b == Docker])
	}
	return append(args, build.Context), env
}

func dockerfile(build *types.BuildConfig) string {
	switch {
	case build.DockerfileInline != "":
		return "-"
	case build.Dockerfile == "Dockerfile": // the default; Podman and Buildah also find a Containerfile
		return ""
	case filepath.IsAbs(build.Dockerfile) || !filepath.IsAbs(build.Context): // the latter is a URL
		return build.Dockerfile
	}
	return filepath.Join(build.Context, build.Dockerfile)
}

func pairs(values map[string]string) []string {
	var out []string
	for _, key := range slices.Sorted(maps.Keys(values)) {
		out = append(out, key+"="+values[key])
	}
	return out
}

// Save writes an image of the builder's store to a new file, in the format of `docker save`.
func (b Builder) Save(ctx context.Context, tag, file string) (err error) {
	var stderr bytes.Buffer
	command := exec.CommandContext(ctx, string(b), "push", "--quiet", tag, "docker-archive:"+file)
	if b != Buildah {
		var archive *os.File
		if archive, err = os.Create(file); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, archive.Close()) }()
		command = exec.CommandContext(ctx, string(b), "save", tag)
		command.Stdout = struct{ io.Writer }{archive} // a pipe: a snap may not write to an inherited file either
	}
	command.Stderr = &stderr
	if err := command.Run(); err != nil {
		return fmt.Errorf("%s could not export %s: %w", b, tag, withLastLine(err, stderr.Bytes()))
	}
	return nil
}
