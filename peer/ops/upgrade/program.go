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
)

// Program is a file with a peer in it.
type Program struct {
	Path   string
	Size   int64
	Digest string // SHA-256, in hexadecimal
	Arch   string // as Go names it
	// Version and Formats are what it says of itself. They are known only where it can run, see Ask.
	Version string
	Formats Formats
}

// machines are the architectures that we build for, and a few that a file may be of by mistake.
var machines = map[elf.Machine]string{
	elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64", elf.EM_386: "386", elf.EM_ARM: "arm", elf.EM_RISCV: "riscv64", elf.EM_PPC64: "ppc64",
	elf.EM_S390: "s390x",
}

// Read looks at a file without running it. It refuses what is no program, and one of which a part is missing.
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
	if whole := extent(head); p.Size < whole {
		return p, fmt.Errorf("%s is truncated: it has %d bytes of %d", path, p.Size, whole)
	}
	if p.Arch = machines[head.Machine]; p.Arch == "" {
		p.Arch = head.Machine.String()
	}
	p.Digest, err = digest(io.NewSectionReader(file, 0, p.Size))
	return p, err
}

// extent is how long a program is by its own account.
func extent(head *elf.File) int64 {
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

// Self is the digest of the program that runs, also when its file was replaced since.
func Self() (string, error) {
	file, err := os.Open("/proc/self/exe")
	if err != nil {
		return "", err
	}
	defer file.Close()
	return digest(file)
}

// askTimeout bounds the start of a program on a small board with a slow disk.
const askTimeout = time.Minute

// about is what `peer version -o json` prints.
type about struct {
	Version string  `json:"version"` // of the build: a commit
	Release string  `json:"release"`
	Formats Formats `json:"formats"`
}

// Release is the version that this source belongs to. docs/formats.md says which commits are releases.
const Release = "0.6"

// About is the answer of a program of this version, see Ask.
func About(version string) any { return about{Version: version, Release: Release, Formats: Own()} }

// Ask runs the program to learn its version and formats, which proves that it runs on this host.
func (p *Program) Ask(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	path, err := filepath.Abs(p.Path)
	if err != nil {
		return err
	}
	line, err := output(ctx, path, "version")
	if err != nil {
		return fmt.Errorf("%s does not run here: %w", p.Path, err)
	}
	words := strings.Fields(line)
	if len(words) < 2 || words[0] != "shoal" {
		return fmt.Errorf("%s is not a Shoal binary: its version output is %.60q", p.Path, line)
	}
	p.Version, p.Formats = words[1], First()
	var said about
	// The first release knows no such flag.
	if text, err := output(ctx, path, "version", "-o", "json"); err == nil && json.Unmarshal([]byte(text), &said) == nil {
		p.Formats = said.Formats
	}
	return nil
}

func output(ctx context.Context, program string, args ...string) (string, error) {
	command := exec.CommandContext(ctx, program, args...)
	var out, complaint bytes.Buffer
	command.Stdout, command.Stderr = &out, &complaint
	err := command.Run()
	if said := strings.TrimSpace(complaint.String()); err != nil && said != "" {
		err = fmt.Errorf("%w: %.200s", err, said)
	}
	return strings.TrimSpace(out.String()), err
}

// NextAsksStandIn reports whether the program that lies where this process began, and is started next, asks the stand-in for what it holds. Mostly it
// is the same one. It is true, too, where that cannot be found out.
func NextAsksStandIn(ctx context.Context) bool {
	path, err := os.Executable()
	if err != nil {
		return true
	}
	next, err := os.Stat(path)
	if err != nil {
		return true
	}
	if own, err := os.Stat("/proc/self/exe"); err != nil || os.SameFile(own, next) {
		return true
	}
	program := Program{Path: path}
	return program.Ask(ctx) != nil || program.Formats[standIn].Newest > 0
}
