package images

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/docker/cli/cli/config"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
)

// userDirs returns the user's configuration directories of Docker, and of Podman and Buildah.
func userDirs() (docker, containers string) {
	home, _ := os.UserHomeDir() // without one, no file is found
	docker = cmp.Or(os.Getenv("DOCKER_CONFIG"), filepath.Join(home, ".docker"))
	return docker, filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(home, ".config")), "containers")
}

// loginFiles lists where Docker and Podman keep logins.
func loginFiles() []string {
	docker, containers := userDirs()
	files := []string{os.Getenv("REGISTRY_AUTH_FILE"), filepath.Join(docker, "config.json")}
	if dir := os.Getenv("XDG_RUNTIME_DIR"); dir != "" {
		files = append(files, filepath.Join(dir, "containers", "auth.json"))
	} else {
		files = append(files, fmt.Sprintf("/run/containers/%d/auth.json", os.Getuid()))
	}
	return slices.DeleteFunc(append(files, filepath.Join(containers, "auth.json")), func(file string) bool { return file == "" })
}

// loginKeys lists the keys under which a login for a repository may be stored, the most specific first.
func loginKeys(repository name.Repository) (keys []string) {
	hosts := []string{repository.RegistryStr()}
	if hosts[0] == name.DefaultRegistry {
		hosts = []string{authn.DefaultAuthKey, "docker.io", name.DefaultRegistry}
	}
	for dir := repository.RepositoryStr(); dir != "."; dir = path.Dir(dir) {
		for _, host := range hosts {
			keys = append(keys, host+"/"+dir)
		}
	}
	return append(keys, hosts...)
}

// FindLogin returns this machine's login for the registry of an image, or nil. Without a login, the error names the files and credential helpers
// that failed.
func FindLogin(ref string) (*authn.AuthConfig, error) {
	parsed, err := name.ParseReference(ref)
	if err != nil {
		return nil, err
	}
	var problems []error
	for _, file := range loginFiles() {
		login, err := loginIn(file, parsed.Context())
		if login != nil {
			return login, nil
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			problems = append(problems, fmt.Errorf("read the logins in %s: %w", file, err))
		}
	}
	return nil, errors.Join(problems...)
}

func loginIn(name string, repository name.Repository) (*authn.AuthConfig, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	logins, err := config.LoadFromReader(file)
	if err != nil {
		return nil, err
	}
	for _, key := range loginKeys(repository) {
		if login, err := loginUnder(logins, key, key == repository.RegistryStr() || key == authn.DefaultAuthKey); login != nil || err != nil {
			return login, err
		}
	}
	return nil, nil
}

// loginUnder asks a credential helper only for a registry's usual key, because each call starts a process.
func loginUnder(logins *configfile.ConfigFile, key string, askHelper bool) (*authn.AuthConfig, error) {
	found := logins.AuthConfigs[key]
	if askHelper {
		var err error
		if found, err = logins.GetAuthConfig(key); err != nil {
			return nil, err
		}
	}
	login := authn.AuthConfig{
		Username: found.Username, Password: found.Password, IdentityToken: found.IdentityToken, RegistryToken: found.RegistryToken,
	}
	if login == (authn.AuthConfig{}) {
		return nil, nil
	}
	return &login, nil
}
