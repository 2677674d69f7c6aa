// Package registries reads registry configuration in containerd's and Docker's certs.d layout, one directory per registry, at every pull.
// containerd's own package interprets the files; this package reports the mistakes that containerd would silently ignore, and accepts BOMs, UTF-16
// and CRLF. It also reads the registries.yaml of k3s.
// https://github.com/containerd/containerd/blob/main/docs/hosts.md
package registries

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"

	"shoal/internal/textfile"
)

// Dirs are searched in their order for the directory of a registry: HOST_PORT_, HOST:PORT, HOST or _default. An entry that ends in .yaml or .yml is
// a registries.yaml of k3s instead. The first entry that names a registry is used; if none does, the first with _default or "*".
type Dirs []string

// Hosts returns where the images of a registry ("docker.io", "10.0.0.7:5000") are fetched from: its mirrors in their order, and the registry
// itself last. scratch is a private directory for temporary files. An error names the file, and the line where there is one.
func (f Dirs) Hosts(ctx context.Context, registry, scratch string) ([]docker.RegistryHost, error) {
	// A wildcard mirror may serve a stranger's image under the name of a private one, so a registry's own configuration wins in any entry.
	for _, fallback := range []bool{false, true} {
		for _, root := range f {
			read := dirHosts
			if isK3sFile(root) {
				read = k3sHosts
			}
			hosts, err := read(ctx, root, registry, scratch, fallback)
			if err != nil {
				return nil, fmt.Errorf("configuration of registry %s: %w", registry, err)
			}
			if hosts != nil {
				return hosts, nil
			}
		}
	}
	return configure(ctx, registry, scratch, "", nil)
}

// dirHosts returns the hosts of a registry, or nil if root has no directory for the registry. _default counts only with fallback.
func dirHosts(ctx context.Context, root, registry, scratch string, fallback bool) ([]docker.RegistryHost, error) {
	dir, err := config.HostDirFromRoot(root)(registry)
	if errdefs.IsNotFound(err) || err == nil && !fallback && filepath.Base(dir) == "_default" {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return configure(ctx, registry, scratch, dir, (*stage).all)
}

// configure has containerd's package interpret what fill stages from dir. Without a dir the result is the registry's default endpoint.
func configure(ctx context.Context, registry, scratch, dir string, fill func(*stage) error) ([]docker.RegistryHost, error) {
	var options config.HostOptions
	if dir != "" {
		staged, err := os.MkdirTemp(scratch, "registry-")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(staged) // containerd's package has read it by then
		if err := fill(&stage{from: dir, to: staged}); err != nil {
			return nil, err
		}
		options.HostDir = func(string) (string, error) { return staged, nil }
	}
	return config.ConfigureHosts(ctx, options)(registry)
}

// stage prepares a registry's directory for containerd's package.
type stage struct {
	from, to string
	files    int
}

// all takes over hosts.toml, or without one the certificates as Docker names them.
func (s *stage) all() error {
	name := filepath.Join(s.from, "hosts.toml")
	text, err := textfile.Read(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if text == "" {
		return s.certificates()
	}
	text, err = s.hostsFile(text)
	if err != nil {
		if at, ok := errors.AsType[*lineError](err); ok {
			return fmt.Errorf("%s, line %d: %w", name, at.line, at.err)
		}
		return fmt.Errorf("%s: %w", name, err)
	}
	return os.WriteFile(filepath.Join(s.to, "hosts.toml"), []byte(text), 0o600)
}

// certificates takes over CAs (.crt), and certificates for clients (.cert) with their keys (.key).
func (s *stage) certificates() error {
	entries, err := os.ReadDir(s.from)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		path := filepath.Join(s.from, entry.Name())
		if entry.IsDir() {
			continue
		}
		switch filepath.Ext(path) {
		case ".crt":
			if _, err := s.authority(path, entry.Name()); err != nil {
				return err
			}
		case ".cert":
			key := path[:len(path)-len(".cert")] + ".key"
			if _, err := os.Stat(key); errors.Is(err, fs.ErrNotExist) {
				key = path // it may hold both
			}
			if err := s.pair(path, key, entry.Name(), filepath.Base(key)); err != nil {
				return err
			}
		}
	}
	return nil
}
