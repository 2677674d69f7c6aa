package images

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

var errNoImage = errors.New("it is neither the output of `docker save` nor an OCI layout")

// OpenArchive reads the output of `docker save`, or an OCI layout as a tar archive or a directory. An archive may be compressed with gzip or
// zstd. It must hold one image, which may have several platforms.
func OpenArchive(path string) (*Source, error) {
	return build(func(s *Source) error {
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		s.files = append(s.files, file)
		info, err := file.Stat()
		switch {
		case err != nil:
			return err
		case info.IsDir():
			err = s.load(s.directoryFiles(path))
		case info.Mode().IsRegular():
			err = s.loadArchive(file)
		default: // a pipe
			err = s.loadStream(file)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		return nil
	})
}

// ReadArchive is OpenArchive for a stream, which it copies to a temporary file.
func ReadArchive(stream io.Reader) (*Source, error) {
	return build(func(s *Source) error { return s.loadStream(stream) })
}

// engines are the commands that FromEngine tries. All of them have `save NAME`.
var engines = []string{"docker", "podman", "nerdctl"}

// FromEngine exports an image from the first of docker, podman and nerdctl that has it.
func FromEngine(ctx context.Context, name string) (*Source, error) {
	if strings.HasPrefix(name, "-") {
		return nil, fmt.Errorf("invalid image name %q", name)
	}
	if !strings.ContainsAny(name[strings.LastIndex(name, "/")+1:], ":@") {
		name += ":latest" // without a tag, docker saves all tags of the repository
	}
	var failures []error
	for _, engine := range engines {
		if _, err := exec.LookPath(engine); err != nil {
			continue
		}
		source, err := build(func(s *Source) error { return s.loadFromEngine(ctx, engine, name) })
		if err == nil {
			return source, nil
		}
		failures = append(failures, fmt.Errorf("%s save %s: %w", engine, name, err))
	}
	if failures == nil {
		return nil, fmt.Errorf("cannot export %s, because none of %s is installed", name, strings.Join(engines, ", "))
	}
	return nil, errors.Join(failures...)
}

func build(fill func(*Source) error) (*Source, error) {
	s := &Source{}
	if err := fill(s); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Source) loadFromEngine(ctx context.Context, engine, name string) error {
	file, err := s.tempFile()
	if err != nil {
		return err
	}
	var stderr bytes.Buffer
	save := exec.CommandContext(ctx, engine, "save", name)
	save.Stdout, save.Stderr = file, &stderr
	if err := save.Run(); err != nil {
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return s.loadArchive(file)
}

func (s *Source) loadStream(stream io.Reader) error {
	file, err := s.spool(stream)
	if err != nil {
		return err
	}
	return s.loadArchive(file)
}

func (s *Source) loadArchive(file *os.File) error {
	if hasPrefix(file, utf16Magic) {
		return errors.New("it was converted to UTF-16, as PowerShell does with `>`: write it with `docker save -o FILE`")
	}
	file, err := s.decompressed(file)
	if err != nil {
		return fmt.Errorf("decompress: %w", err)
	}
	info, err := file.Stat()
	if err != nil {
		return err
	}
	content, err := tarFiles(file, info.Size())
	if err != nil {
		return err
	}
	return s.load(content)
}

// load prefers the OCI layout, which Docker 25 and later write beside the older format, because only the layout has several platforms.
func (s *Source) load(content files) error {
	switch {
	case content.has("index.json"):
		return s.loadLayout(content)
	case content.has("manifest.json"):
		return s.loadDockerArchive(content)
	}
	return errNoImage
}

func severalImages(names []string) error {
	return fmt.Errorf("it holds %d images (%s): save one image per archive", len(names), strings.Join(names, ", "))
}

func (s *Source) loadDockerArchive(content files) error {
	data, err := content.read("manifest.json")
	if err != nil {
		return err
	}
	var entries []struct {
		Config           string
		RepoTags, Layers []string
	}
	if err := json.Unmarshal(data, &entries); err != nil || len(entries) == 0 {
		return errNoImage
	}
	if len(entries) > 1 {
		var names []string
		for _, entry := range entries {
			names = append(names, append(entry.RepoTags, entry.Config)[0])
		}
		return severalImages(names)
	}
	entry := entries[0]
	s.Name = append(entry.RepoTags, "")[0]
	if data, err = content.read(entry.Config); err != nil {
		return err
	}
	config, err := v1.ParseConfigFile(bytes.NewReader(data))
	if err != nil || len(config.RootFS.DiffIDs) != len(entry.Layers) {
		return errors.Join(errors.New("the image configuration does not match the layers of the archive"), err)
	}
	image := v1.Manifest{SchemaVersion: 2, MediaType: types.OCIManifestSchema1, Layers: []v1.Descriptor{}}
	if image.Config, err = s.addConfig(types.OCIConfigJSON, data); err != nil {
		return err
	}
	for i, name := range entry.Layers {
		file, err := content(name)
		if err != nil {
			return err
		}
		layer, err := s.addDockerLayer(file, config.RootFS.DiffIDs[i])
		if err != nil {
			return fmt.Errorf("layer %s: %w", name, err)
		}
		image.Layers = append(image.Layers, layer)
	}
	_, err = s.encodeManifest(image.MediaType, image)
	return err
}

// addDockerLayer looks at the content, because the older format names no media types.
func (s *Source) addDockerLayer(file *io.SectionReader, diffID v1.Hash) (v1.Descriptor, error) {
	layer := v1.Descriptor{MediaType: types.OCILayer}
	if hasPrefix(file, zstdMagic) {
		layer.MediaType = types.OCILayerZStd
	} else if !hasPrefix(file, gzipMagic) {
		return s.addCompressing(file, diffID)
	}
	var err error
	if layer.Digest, layer.Size, err = v1.SHA256(file); err == nil {
		s.addFile(layer, file)
	}
	return layer, err
}

func (s *Source) addFile(descriptor v1.Descriptor, file *io.SectionReader) {
	s.addBlob(blob{descriptor, func() (io.ReadCloser, error) { return io.NopCloser(reopen(file)), nil }})
}
