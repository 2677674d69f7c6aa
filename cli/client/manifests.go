package client

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal/internal/textfile"
)

// Kubectl reads a manifest whose lines end in CR alone as one line, and of its objects only the first is made. What looks like a blank and is
// none has it complain of something else. So the files that a command names are looked at first: those that it would not understand are handed
// to it as plain text, and what cannot be understood is named with line and column.

// saved are manifests that kubectl reads from converted copies.
type saved struct {
	names    map[string]string // the users', by the path that kubectl was given in their place
	removers []func()
}

// remove deletes the converted copies.
func (s *saved) remove() {
	for _, remove := range s.removers {
		remove()
	}
	s.removers = nil
}

// inPlace puts the users' names back into what kubectl says.
func (s *saved) inPlace(message string) string {
	for path, name := range s.names {
		message = strings.ReplaceAll(message, path, name)
	}
	return message
}

// lookAt goes through the files of a command's --filename.
func (s *saved) lookAt(command *cobra.Command) error {
	flag := command.Flags().Lookup("filename")
	if flag == nil {
		return nil
	}
	names, isList := flag.Value.(pflag.SliceValue)
	if !isList {
		return nil
	}
	recursive, _ := command.Flags().GetBool("recursive") // false where there is no such flag
	var given []string
	for _, name := range names.GetSlice() {
		paths, err := s.plain(name, recursive)
		if err != nil {
			return err
		}
		given = append(given, paths...)
	}
	if slices.Equal(given, names.GetSlice()) {
		return nil
	}
	return names.Replace(given)
}

// plain returns what kubectl is to read in the place of a file or directory: the same, where it understands that.
func (s *saved) plain(name string, recursive bool) ([]string, error) {
	if name == "-" {
		return []string{name}, s.standardInput()
	}
	info, err := os.Stat(name)
	if err != nil || strings.Contains(name, "://") {
		return []string{name}, nil // a URL, a pattern, or kubectl says that it is not there
	}
	if info.Mode().IsRegular() {
		path, err := s.file(name)
		return []string{path}, err
	}
	if !info.IsDir() {
		return []string{name}, nil // a pipe can be read once
	}
	var paths []string
	changed := false
	err = filepath.WalkDir(name, func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && file != name && !recursive:
			return fs.SkipDir
		case entry.IsDir() || !slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(file)):
			return nil
		}
		path, err := s.file(file)
		paths, changed = append(paths, path), changed || path != file
		return err
	})
	if err != nil || !changed {
		return []string{name}, err
	}
	return paths, nil
}

// file returns the path of a manifest, or that of its plain text.
func (s *saved) file(name string) (string, error) {
	content, err := os.ReadFile(name)
	if err != nil {
		return name, nil // kubectl says so
	}
	text, err := asText(name, content)
	if err != nil || !bytes.Contains(content, []byte{0}) && !loneCR(content) { // a text with zeros is UTF-16
		return name, err
	}
	path, remove, err := privateCopy(text)
	if err != nil {
		return "", fmt.Errorf("convert %s to UTF-8: %w", name, err)
	}
	if s.names == nil {
		s.names = map[string]string{}
	}
	s.names[path], s.removers = name, append(s.removers, remove)
	return path, nil
}

// standardInput is read whole, and put back as plain text.
func (s *saved) standardInput() error {
	content, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	text, err := asText("the standard input", content)
	if err != nil {
		return err
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	go func() {
		_, _ = writer.WriteString(text) // kubectl may exit without reading it
		_ = writer.Close()
	}()
	os.Stdin = reader
	return nil
}

// asText decodes a manifest and finds what cannot be read in it.
func asText(name string, content []byte) (string, error) {
	text, err := textfile.Decode(content)
	if err != nil {
		return "", fmt.Errorf("%s %w", name, err)
	}
	if err := textfile.CheckYAML(text); err != nil {
		return "", fmt.Errorf("%s, %w", name, err)
	}
	return text, nil
}

// loneCR reports whether lines end in CR alone.
func loneCR(content []byte) bool {
	return bytes.Count(content, []byte("\r")) > bytes.Count(content, []byte("\r\n"))
}
