package layers

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
)

// source is a package as `go list` names it.
type source struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string
	files           []*ast.File
}

func (s *source) ours() bool { return strings.HasPrefix(s.ImportPath, "shoal/") }

// TestTypesForArm64 checks the types of all that the peer is made of, as for the other processor: a system call or a file that only this one
// has is found. It compiles nothing, since that takes ten minutes.
func TestTypesForArm64(t *testing.T) {
	t.Parallel()
	checkTypes(t, listSources(t, "linux", "arm64", module+"cli/peer", module+"cli/peer-containerd"), "arm64", 50)
}

// clientPlatforms are the systems other than Linux that hack/release/client.sh builds for.
var clientPlatforms = map[string]string{"darwin": "arm64", "windows": "amd64"}

// TestClientTypesForOtherSystems finds a system call or a Linux-only file in the client.
func TestClientTypesForOtherSystems(t *testing.T) {
	for system, arch := range clientPlatforms {
		t.Run(system, func(t *testing.T) { checkTypes(t, listSources(t, system, arch, module+"cli/peer-client"), arch, 15) })
	}
}

// TestClientImports keeps the store, the node and the network out of the client, also where they would compile.
func TestClientImports(t *testing.T) {
	for _, s := range listSources(t, "linux", "amd64", module+"cli/peer-client") {
		for _, part := range []string{module + "consensus", module + "runtime", module + "mesh", "k8s.io/kubernetes"} {
			if s.ImportPath == part || strings.HasPrefix(s.ImportPath, part+"/") {
				t.Errorf("the client depends on %s: move the types that it needs to a package of their own", s.ImportPath)
			}
		}
	}
}

func checkTypes(t *testing.T, sources []*source, arch string, atLeast int) {
	t.Helper()
	set := token.NewFileSet()
	if err := parseSources(set, sources); err != nil {
		t.Fatal(err)
	}
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	ours := 0
	for _, s := range sources {
		if s.ImportPath == "unsafe" {
			continue
		}
		if s.ours() {
			ours++
		}
		config := types.Config{
			Importer: importer(func(path string) (*types.Package, error) {
				if mapped, ok := s.ImportMap[path]; ok {
					path = mapped
				}
				if found := checked[path]; found != nil {
					return found, nil
				}
				return nil, fmt.Errorf("package %s is not in the list", path)
			}),
			Sizes:            types.SizesFor("gc", arch),
			IgnoreFuncBodies: !s.ours(),
			Error:            func(err error) { t.Error(err) },
		}
		checked[s.ImportPath], _ = config.Check(s.ImportPath, set, s.files, nil) // its errors have been reported
		s.files = nil
	}
	if ours < atLeast {
		t.Errorf("only %d packages of %d are ours", ours, len(sources))
	}
}

// listSources lists packages and all that they import, each behind its own imports.
func listSources(t *testing.T, system, arch string, packages ...string) []*source {
	t.Helper()
	command := exec.CommandContext(t.Context(), "go", append([]string{"list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap"}, packages...)...)
	command.Env = append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0")
	var said bytes.Buffer
	command.Stderr = &said
	out, err := command.Output()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, &said)
	}
	var sources []*source
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		s := new(source)
		if err := decoder.Decode(s); err != nil {
			t.Fatal(err)
		}
		sources = append(sources, s)
	}
	return sources
}

func parseSources(set *token.FileSet, sources []*source) error {
	var parsers errgroup.Group
	parsers.SetLimit(runtime.GOMAXPROCS(0))
	for _, s := range sources {
		parsers.Go(func() error {
			for _, name := range s.GoFiles {
				file, err := parser.ParseFile(set, filepath.Join(s.Dir, name), nil, parser.SkipObjectResolution)
				if err != nil {
					return err
				}
				if !s.ours() {
					forgetBodies(file)
				}
				s.files = append(s.files, file)
			}
			return nil
		})
	}
	return parsers.Wait()
}

// forgetBodies saves the memory of what is not checked.
func forgetBodies(file *ast.File) {
	for _, declared := range file.Decls {
		if function, ok := declared.(*ast.FuncDecl); ok && function.Body != nil {
			function.Body = &ast.BlockStmt{}
		}
	}
	file.Comments = slices.Clip(file.Comments[:0])
}

type importer func(path string) (*types.Package, error)

func (i importer) Import(path string) (*types.Package, error) { return i(path) }
