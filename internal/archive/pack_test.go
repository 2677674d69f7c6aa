package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestPackNoticesAChangingFile(t *testing.T) {
	for _, c := range []struct {
		live   bool
		change string
		want   error
	}{
		{false, "grow", errChanged}, {false, "shrink", errChanged}, {false, "delete", fs.ErrNotExist},
		{true, "grow", nil}, {true, "shrink", errChanged}, {true, "delete", nil},
	} {
		root, err := os.OpenRoot(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = root.Close() })
		if err := errors.Join(root.WriteFile("a", []byte("log"), 0o600), root.WriteFile("b", nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		change := func(header *tar.Header, _ fs.FileInfo) {
			switch {
			case header.Name != "a":
			case c.change == "grow":
				err = root.WriteFile("a", []byte("longer"), 0o600)
			case c.change == "shrink":
				err = root.WriteFile("a", nil, 0o600)
			default:
				err = root.Remove("b")
			}
		}
		got := NewPacker(io.Discard, PackOptions{Live: c.live, Edit: change}).Add(Tree{Root: root}, ".", ".")
		if !errors.Is(got, c.want) || err != nil {
			t.Errorf("%+v: %v (%v)", c, got, err)
		}
	}
}

func TestPackRefusesWhatCannotBeExtracted(t *testing.T) {
	var out bytes.Buffer
	deep := fstest.MapFS{"d/file": {}}
	if err := NewPacker(&out, PackOptions{}).Add(deep, ".", strings.Repeat("d/", MaxDepth-2)+"d"); !errors.Is(err, errTooDeep) {
		t.Errorf("a deep tree: %v", err)
	}
	if err := NewPacker(&out, PackOptions{Live: true}).Add(deep, "absent", "top"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing top: %v", err)
	}
}

// junctions lists the directory "junction" as Go does on Windows.
type junctions struct{ fstest.MapFS }

type irregular struct{ fs.DirEntry }

func (irregular) IsDir() bool       { return false }
func (irregular) Type() fs.FileMode { return fs.ModeIrregular }

func (j junctions) ReadDir(name string) ([]fs.DirEntry, error) {
	entries, err := j.MapFS.ReadDir(name)
	for i, entry := range entries {
		if entry.Name() == "junction" {
			entries[i] = irregular{entry}
		}
	}
	return entries, err
}

func TestWalkEntersJunctions(t *testing.T) {
	var names []string
	err := Walk(junctions{fstest.MapFS{"junction/a": {}, "z": {}}}, func(name string, entry fs.DirEntry, err error) error {
		names = append(names, fmt.Sprint(name, ":", entry.IsDir()))
		return err
	})
	if got := strings.Join(names, " "); err != nil || got != ".:true junction:true junction/a:false z:false" {
		t.Errorf("%s (%v)", got, err)
	}
	loop := junctions{fstest.MapFS{strings.Repeat("junction/", 20) + "a": {}}}
	if err := Walk(loop, func(_ string, _ fs.DirEntry, err error) error { return err }); err == nil {
		t.Error("a loop has no limit")
	}
}
