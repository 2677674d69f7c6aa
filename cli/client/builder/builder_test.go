package builder

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
)

func TestBuildArguments(t *testing.T) {
	project := &types.Project{Secrets: types.Secrets{"key": {File: "/shop/key"}, "token": {Environment: "TOKEN", Content: "hidden"}}}
	full := &types.BuildConfig{
		Context: "/shop/web", Dockerfile: "build/Dockerfile", Target: "final", CacheFrom: []string{"type=local,src=c"},
		Args:    types.MappingWithEquals{"B": new("a b"), "A": new(""), "UNSET": nil},
		Secrets: []types.ServiceSecretConfig{{Source: "key", Target: "npm"}, {Source: "token"}}, SSH: types.SSHConfig{{ID: "default"}},
	}
	const common = "--platform=linux/arm64|--tag=web|"
	const options = "--file=/shop/web/build/Dockerfile|--target=final|--build-arg=A=|--build-arg=B=a b|--ssh=default|" +
		"--secret=id=npm,src=/shop/key|--secret=id=token,env=TOKEN|"
	const podman = "build|--layers|--format=docker|" + common
	for _, c := range []struct {
		builder Builder
		build   *types.BuildConfig
		want    string
	}{
		{Docker, full, "buildx|build|--load|--cache-from=type=local,src=c|" + common + options + "--pull|/shop/web"},
		{Buildah, full, podman + options + "--pull=always|/shop/web"},
		{Podman, &types.BuildConfig{Context: "/shop", Dockerfile: "Dockerfile"}, podman + "--pull=always|/shop"},
		{Podman, &types.BuildConfig{Context: "/shop", DockerfileInline: "FROM a"}, podman + "--file=-|--pull=always|/shop"},
		{Podman, &types.BuildConfig{Context: "https://a.example", Dockerfile: "b"}, podman + "--file=b|--pull=always|https://a.example"},
	} {
		args, env := c.builder.arguments(Job{Project: project, Build: c.build, Platform: "linux/arm64", Tag: "web", Pull: true})
		if got := strings.Join(args, "|"); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.builder, got, c.want)
		}
		if c.build == full && !slices.Contains(env, "TOKEN=hidden") {
			t.Errorf("%s gets no value for the secret: %v", c.builder, env)
		}
	}
}

func TestFindNamesEveryBuilder(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	_, err := Find(t.Context(), "")
	for _, want := range []string{"docker: ", "podman: ", "buildah: "} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("no %q in %v", want, err)
		}
	}
	if _, err := Find(t.Context(), "sh"); err == nil || !strings.Contains(err.Error(), "use docker, podman or buildah") {
		t.Errorf("an unknown builder: %v", err)
	}
}

// Podman's remote client sends no value for a secret from a variable: https://github.com/containers/podman/issues/19844
func TestSecretsForRemotePodmanAreFiles(t *testing.T) {
	dir := t.TempDir()
	job, err := Job{
		Project: &types.Project{Secrets: types.Secrets{"token": {Environment: "TOKEN", Content: "hidden"}}},
		Build:   &types.BuildConfig{Secrets: []types.ServiceSecretConfig{{Source: "token"}}},
	}.withSecretFiles(dir)
	args, _ := Podman.arguments(job)
	file := filepath.Join(dir, "0")
	if text, _ := os.ReadFile(file); err != nil || string(text) != "hidden" || !slices.Contains(args, "--secret=id=token,src="+file) {
		t.Errorf("the file has %q, and the arguments are %v (%v)", text, args, err)
	}
}
