package upgrade

import (
	"bytes"
	"context"
	"crypto/sha256"
	"debug/elf"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"shoal/internal/rules/protocol"
)

// Program is a peer binary on disk.
type Program struct {
	Path   string
	Size   int64
	Digest string // SHA-256, in hexadecimal
	Arch   string // a GOARCH value
	// Version, Level and Formats are reported by the binary itself, so they are known only on a host that can run it. See Ask.
	Version string
	Level   protocol.Level
	Formats Formats
}

// machines maps ELF machine types to GOARCH values, for the supported architectures and a few that a user may pass by mistake.
var machines = map[elf.Machine]string{
	elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64", elf.EM_386: "386", elf.EM_ARM: "arm", elf.EM_RISCV: "riscv64", elf.EM_PPC64: "ppc64",
	elf.EM_S390: "s390x",
}

// Read inspects a binary without running it. It rejects a file that is not an ELF binary or is truncated.
func Read(path string) (Program, error) {
	p := Program{Path: path}
	file, err := os.Open(path)
	if err != nil {
		return p, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return p, err
	}
	if !info.Mode().IsRegular() {
		return p, fmt.Errorf("%s is no file", path)
	}
	p.Size = info.Size()
	magic := make([]byte, len(elf.ELFMAG))
	if _, err := file.ReadAt(magic, 0); err != nil && !errors.Is(err, io.EOF) {
		return p, err
	}
	if string(magic) != elf.ELFMAG {
		return p, fmt.Errorf("%s is not a Linux binary", path)
	}
	head, err := elf.NewFile(file)
	if err != nil {
		return p, fmt.Errorf("%s is truncated: it ends after %d bytes (%w)", path, p.Size, err)
	}
	if whole := elfSize(head); p.Size < whole {
		return p, fmt.Errorf("%s is truncated: it has %d bytes of %d", path, p.Size, whole)
	}
	p.Arch = machines[head.Machine]
	if p.Arch == "" {
		p.Arch = head.Machine.String()
	}
	p.Digest, err = digest(io.NewSectionReader(file, 0, p.Size))
	return p, err
}

// elfSize returns the minimum file size that the ELF headers imply.
func elfSize(head *elf.File) int64 {
	var end uint64
	for _, segment := range head.Progs {
		end = max(end, segment.Off+segment.Filesz)
	}
	for _, section := range head.Sections {
		if section.Type != elf.SHT_NOBITS {
			end = max(end, section.Offset+section.FileSize)
		}
	}
	return int64(end)
}

func digest(content io.Reader) (string, error) {
	sum := sha256.New()
	_, err := io.Copy(sum, content)
	return hex.EncodeToString(sum.Sum(nil)), err
}

// Self returns the digest of the running binary, even if its file has been replaced since the process started.
func Self() (string, error) {
	file, err := os.Open("/proc/self/exe")
	if err != nil {
		return "", err
	}
	defer file.Close()
	return digest(file)
}

// versionTimeout bounds a run of `peer version`. It allows for a single-board computer with a slow disk.
const versionTimeout = time.Minute

// about is the output of `peer version -o json`.
type about struct {
	Version string         `json:"version"` // of the build: a commit
	Release string         `json:"release"`
	Level   protocol.Level `json:"level"`
	Formats Formats        `json:"formats"`
}

// Release is the version that this source belongs to. docs/formats.md says which commits are releases.
const Release = "0.8"

// About returns the value that `peer version -o json` prints for this binary. Ask parses that output.
func About(version string) any {
	return about{Version: version, Release: Release, Level: protocol.Current, Formats: Own()}
}

// Ask runs the binary to get its version and formats, which also proves that it runs on this host.
func (p *Program) Ask(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	path, err := filepath.Abs(p.Path)
	if err != nil {
		return err
	}
	text, err := output(ctx, path, "version", "-o", "json")
	if err != nil {
		return fmt.Errorf("%s does not run here: %w", p.Path, err)
	}
	var reported about
	if json.Unmarshal([]byte(text), &reported) != nil || reported.Version == "" || reported.Formats == nil {
		return fmt.Errorf("%s is not a Shoal binary: its version output is %.60q", p.Path, text)
	}
	p.Version, p.Level, p.Formats = reported.Version, protocol.Of(reported.Level, reported.Version), reported.Formats
	if p.Level < protocol.Oldest {
		return fmt.Errorf("%s is %s, and %s runs only beside %s. To return to that version, restore a backup that it took",
			p.Path, p.Level, protocol.Current, protocol.Oldest)
	}
	return nil
}

func output(ctx context.Context, program string, args ...string) (string, error) {
	command := exec.CommandContext(ctx, program, args...)
	var out, stderr bytes.Buffer
	command.Stdout, command.Stderr = &out, &stderr
	err := command.Run()
	if reported := strings.TrimSpace(stderr.String()); err != nil && reported != "" {
		err = fmt.Errorf("%w: %.200s", err, reported)
	}
	return strings.TrimSpace(out.String()), err
}
