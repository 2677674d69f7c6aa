package deliveries

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/cli/client/tarballs"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/delivery"
	"shoal/runtime/filesync"
	"shoal/runtime/filetree"
)

// files are contents by relative path.
type files map[string]string

// revision is what a release keeps of ./data. image is a directory.
type revision struct {
	image string
	delivery.Delivery
}

// project is a service that mounts ./data. It connects the real parts as `peer up`, the release controller and a node do.
type project struct {
	*testing.T
	scratch, checkout, volume string
	claim                     corev1.PersistentVolumeClaim
	current                   revision
}

var rule = annotations.SyncRule{Volume: "data", Path: "data", From: "files"}

func newProject(t *testing.T) *project {
	p := &project{T: t}
	p.scratch = p.mount(t.TempDir(), "64m")
	p.volume = p.mount(p.newDir(), "4m")
	p.checkout = p.newDir()
	p.claim.Name = "data"
	return p
}

func (p *project) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *project) mount(dir, size string) string {
	p.must(unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+size))
	p.Cleanup(func() { p.must(unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

func (p *project) newDir() string {
	dir, err := os.MkdirTemp(p.scratch, "")
	p.must(err)
	return dir
}

func (p *project) local() string  { return filepath.Join(p.checkout, "data") }
func (p *project) served() string { return filepath.Join(p.volume, "data") }

func (p *project) write(dir string, all files) {
	p.Helper()
	p.must(os.MkdirAll(dir, 0o755))
	for name, content := range all {
		name = filepath.Join(dir, name)
		p.must(errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(content), 0o644)))
	}
}

func (p *project) read(dir string) files {
	all := files{}
	p.must(fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		all[name] = string(content)
		return err
	}))
	return all
}

func (p *project) git(args ...string) {
	command := exec.Command("git", append([]string{"-c", "user.name=owner", "-c", "user.email=owner@example.test"}, args...)...)
	command.Dir = p.checkout
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	if out, err := command.CombinedOutput(); err != nil {
		p.Fatalf("git %v: %v: %s", args, err, out)
	}
}

// release commits the files of the checkout.
func (p *project) release() {
	image, all := p.newDir(), p.read(p.local())
	p.write(filepath.Join(image, annotations.SyncEntry), all)
	inventory, err := load.Classify(p.Context(), p.checkout, p.local(), slices.Collect(maps.Keys(all)))
	p.commit(image, fmt.Sprint(all), delivery.Offer{Files: inventory, Checkout: p.checkout, Guessed: err != nil})
}

func (p *project) revert(to revision) {
	p.commit(to.image, to.Source, delivery.Offer{Files: to.Files, Revert: true, RevertTo: to.Order})
}

func (p *project) commit(image, source string, offer delivery.Offer) {
	planner := delivery.NewPlanner([]corev1.PersistentVolumeClaim{p.claim}, nil, time.Unix(1, 0))
	planner.Offer(delivery.Use{SyncRule: rule, Claim: p.claim.Name, Source: source}, offer)
	var manifest unstructured.Unstructured
	manifest.SetKind("PersistentVolumeClaim")
	manifest.SetName(p.claim.Name)
	p.must(planner.Stamp(&manifest))
	p.claim.Annotations = manifest.GetAnnotations()
	p.current = revision{image, delivery.ReadLedger(p.claim.Annotations)[rule.Path]}
}

// start prepares the volume for a new pod.
func (p *project) start() (filesync.Result, error) {
	return filesync.Apply(p.Context(), p.volume, p.current.image, rule, filesync.Options{Step: p.current.Step})
}

func (p *project) export() error {
	return tarballs.Replace(p.local(), stdio.Streams{Err: io.Discard}, func(to io.Writer) error { return filetree.ExportData(p.volume, to) })
}

func (p *project) importLocal() {
	var stream bytes.Buffer
	p.must(tarballs.Load(p.Context(), p.local(), "", stdio.Streams{}, func(archive io.Reader) error {
		return filetree.SendArchive(&stream, filetree.ImportOptions{Replace: true, Data: true}, archive)
	}))
	_, err := filetree.Import(p.volume, &stream)
	p.must(err)
}

// fill takes all free space of the volume, and free gives it back.
func (p *project) fill() {
	f, err := os.OpenFile(filepath.Join(p.volume, "ballast"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	p.must(err)
	defer f.Close()
	for chunk := make([]byte, 64<<10); err == nil; {
		_, err = f.Write(chunk)
	}
	if !errors.Is(err, unix.ENOSPC) {
		p.Fatal(err)
	}
}

func (p *project) free() { p.must(os.RemoveAll(filepath.Join(p.volume, "ballast"))) }

// restoreEach restores the displaced files one by one, and calls see after each.
func (p *project) restoreEach(see func()) {
	displaced, err := filesync.List(p.Context(), p.volume)
	p.must(err)
	for i := range displaced {
		p.must(filesync.Restore(p.Context(), p.volume, displaced[i:i+1]))
		see()
	}
}
