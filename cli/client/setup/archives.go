package setup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"shoal/cli/client/connect"
	"shoal/internal/bytesize"
	"shoal/internal/textfile"
)

// archive is a node's .tar.gz from `just package`.
type archive struct {
	path, sum string
	size      int64
}

// archiveName matches hack/release/pack.sh's archives, and not the client's.
var archiveName = regexp.MustCompile(`^shoal-[0-9][^/\\]*-linux-(\w+)\.tar\.gz$`)

var errNoArchive = errors.New("there is no archive to install")

// findArchive returns the archive for an architecture that dir's SHA256SUMS lists, after checking its checksum.
func findArchive(dir, arch string) (*archive, error) {
	sums, err := textfile.Read(filepath.Join(dir, "SHA256SUMS"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s has no SHA256SUMS; name the directory that `just package` wrote with --from", errNoArchive, dir)
	}
	if err != nil {
		return nil, err
	}
	var found []*archive
	for line := range strings.Lines(sums) {
		sum, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		name = strings.TrimPrefix(strings.TrimLeft(name, " *"), "./")
		if match := archiveName.FindStringSubmatch(name); match == nil || match[1] != arch {
			continue
		}
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil { // people download only the files that they need
			found = append(found, &archive{path: filepath.Join(dir, name), sum: strings.ToLower(sum), size: info.Size()})
		}
	}
	switch len(found) {
	case 0:
		return nil, fmt.Errorf("%w: %s has no shoal-VERSION-linux-%s.tar.gz that its SHA256SUMS lists; `just package %[3]s` builds it",
			errNoArchive, dir, arch)
	case 1:
		return found[0], found[0].verify()
	}
	return nil, fmt.Errorf("%s has several versions for %s: remove all but one", dir, arch)
}

func (a *archive) verify() error {
	file, err := os.Open(a.path)
	if err != nil {
		return err
	}
	defer file.Close()
	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return err
	}
	if hex.EncodeToString(sum.Sum(nil)) != a.sum {
		return fmt.Errorf("%s does not match its checksum in SHA256SUMS: copy or build it again", a.path)
	}
	return nil
}

func (r *run) archiveDir() (string, error) {
	if r.From != "" {
		return r.From, nil
	}
	binary, err := os.Executable()
	if err == nil {
		binary, err = filepath.EvalSymlinks(binary)
	}
	if err != nil {
		return "", fmt.Errorf("find the archives, which --from can name: %w", err)
	}
	return filepath.Dir(binary), nil
}

// chooseArchives decides what each new host gets. A host keeps a .deb or .rpm, and without --from also a binary for which there is no archive.
func (r *run) chooseArchives() error {
	dir, err := r.archiveDir()
	if err != nil {
		return err
	}
	byArch := map[string]func() (*archive, error){}
	var failures []error
	for _, h := range newHosts(r.hosts) {
		if h.packaged {
			continue
		}
		if byArch[h.arch()] == nil {
			byArch[h.arch()] = sync.OnceValues(func() (*archive, error) { return findArchive(dir, h.arch()) })
		}
		var err error
		if h.archive, err = byArch[h.arch()](); r.From != "" || h.binary == "" || !errors.Is(err, errNoArchive) {
			failures = append(failures, h.failure(err))
		}
	}
	return errors.Join(failures...)
}

// stage unpacks the archive into a directory that is removed when the connection ends. The directory is beside the final binary, because
// /tmp is often small or mounted noexec.
func (r *run) stage(ctx context.Context, h *host) error {
	file, err := os.Open(h.archive.path)
	if err != nil {
		return err
	}
	defer file.Close()
	out, err := h.shell.Run(ctx, "mktemp -d "+prefixDir+"/.shoal-setup.XXXXXX")
	if err != nil {
		return err
	}
	dir := strings.TrimSpace(out)
	if err := h.shell.Define(ctx, "staged="+connect.Quote(dir)); err != nil {
		return err
	}
	script := "cd " + connect.Quote(dir) + "; tar -xzf -; cd shoal-*; sha256sum -c SHA256SUMS >/dev/null; pwd"
	if out, err = h.shell.Feed(ctx, script, r.uploading(h, h.archive, file), h.archive.size); err != nil {
		return fmt.Errorf("unpack the archive in %s: %w", path.Dir(dir), err)
	}
	h.staged = strings.TrimSpace(out)
	h.binary = h.staged + "/bin/peer"
	return h.checkStaged(ctx)
}

// uploading announces an upload, and returns a reader that reports its progress.
func (r *run) uploading(h *host, a *archive, file io.Reader) io.Reader {
	r.say(h, "uploading %s (%s)", filepath.Base(a.path), bytesize.Format(a.size))
	return &progress{Reader: file, last: time.Now(), report: func(sent int64) { r.say(h, "uploaded %d%%", 100*sent/a.size) }}
}

// progress reports a slow upload every five seconds.
type progress struct {
	io.Reader
	sent   int64
	last   time.Time
	report func(sent int64)
}

func (p *progress) Read(buffer []byte) (int, error) {
	n, err := p.Reader.Read(buffer)
	p.sent += int64(n)
	if time.Since(p.last) > 5*time.Second {
		p.last = time.Now()
		p.report(p.sent)
	}
	return n, err
}
