package images

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal/internal/archive"
)

// Files returns the relative paths of the files and links that FromSelection would pack of a directory. It returns none for a file.
func (s Selection) Files(source string) (names []string, err error) {
	if info, err := os.Stat(source); err != nil || !info.IsDir() {
		return nil, err
	}
	err = archive.Walk(os.DirFS(source), func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case s.Omit(name) && entry.IsDir():
			return fs.SkipDir
		case !s.Omit(name) && (entry.Type().IsRegular() || entry.Type()&fs.ModeSymlink != 0):
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

// Files returns the relative paths of the files and links below a directory of an image in the cluster's registry.
func (c *Client) Files(ctx context.Context, ref, dir string) (names []string, err error) {
	parsed, err := name.ParseReference(ref)
	if err != nil {
		return nil, err
	}
	image, err := remote.Image(parsed, c.options(ctx)...)
	if err != nil {
		return nil, plain(err)
	}
	content := mutate.Extract(image)
	defer content.Close()
	for reader := tar.NewReader(content); ; {
		header, err := reader.Next()
		if errors.Is(err, io.EOF) {
			return names, nil
		} else if err != nil {
			return nil, plain(err)
		}
		if below, found := strings.CutPrefix(header.Name, dir+"/"); found && header.Typeflag != tar.TypeDir {
			names = append(names, below)
		}
	}
}
