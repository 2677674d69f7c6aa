// Package tarballs turns what users name on the command line (a directory, a compressed file, a standard stream) into an uncompressed tar
// archive, and back.
package tarballs

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/klauspost/compress/zstd"

	"shoal/cli/client/stdio"
)

// Load calls use with the archive of a source: a directory, a file, or "-". owner is "UID:GID" for the files of a directory, or "". If the source
// cannot be read to its end, the archive ends with an error, and Load returns the cause.
func Load(ctx context.Context, source, owner string, std stdio.Streams, use func(io.Reader) error) error {
	from, to := io.Pipe()
	write, err := open(ctx, source, owner, std)
	if err != nil {
		return err
	}
	failed := make(chan error, 1)
	go func() {
		err := write(to)
		if err != nil && !errors.Is(err, io.ErrClosedPipe) {
			failed <- fmt.Errorf("cannot read %s: %s", source, err.Error()) // not wrapped: a short file is no lost connection
		}
		_ = to.CloseWithError(err)
	}()
	defer from.Close()
	// An input that is no archive is refused before the peer provisions a volume for it.
	buffered := bufio.NewReaderSize(from, 64<<10)
	if first, _ := buffered.Peek(512); len(first) < 512 || isNoHeader(first) {
		err = fmt.Errorf("%s is not a tar archive", source)
	} else {
		err = use(buffered)
	}
	select {
	case cause := <-failed:
		return cause
	default: // the writer may wait for standard input
		return err
	}
}

func isNoHeader(block []byte) bool {
	_, err := tar.NewReader(bytes.NewReader(block)).Next()
	return errors.Is(err, tar.ErrHeader)
}

// open returns a function that writes the archive of a source.
func open(ctx context.Context, source, owner string, std stdio.Streams) (func(io.Writer) error, error) {
	if info, err := os.Stat(source); source != "-" && err != nil {
		return nil, err
	} else if source != "-" && info.IsDir() {
		newOwner, err := parseOwner(owner)
		return func(to io.Writer) error { return pack(to, source, newOwner) }, err
	}
	switch {
	case owner != "":
		return nil, errors.New("--owner applies only to a directory: an archive has its own owners")
	case source == "-" && stdio.IsTerminal(std.In):
		return nil, errors.New("standard input is a terminal: name a file, or pipe an archive in")
	case source == "-":
		return func(to io.Writer) error { return decompress(ctx, to, std.In) }, nil
	}
	return func(to io.Writer) error {
		file, err := os.Open(source)
		if err != nil {
			return err
		}
		defer file.Close()
		return decompress(ctx, to, file)
	}, nil
}

// decompress tells the format by the first bytes, so it also works on standard input.
func decompress(ctx context.Context, to io.Writer, from io.Reader) (err error) {
	buffered := bufio.NewReaderSize(from, 64<<10)
	first, _ := buffered.Peek(10) // the copy reports an error
	var plain io.Reader = buffered
	switch magic := string(first); {
	case strings.HasPrefix(magic, "\x1f\x8b"):
		plain, err = gzip.NewReader(buffered)
	case strings.HasPrefix(magic, "\x28\xb5\x2f\xfd"), strings.HasPrefix(magic, "\x50\x2a\x4d\x18"): // pzstd begins with a skippable frame
		var decoder *zstd.Decoder
		if decoder, err = zstd.NewReader(buffered); err == nil {
			defer decoder.Close()
		}
		plain = decoder
	case strings.HasPrefix(magic, "BZh") && strings.HasSuffix(magic, "1AY&SY"):
		plain = bzip2.NewReader(buffered)
	case strings.HasPrefix(magic, "\xfd7zXZ\x00"):
		return runXZ(ctx, to, buffered)
	case strings.HasPrefix(magic, "PK\x03\x04"):
		return errors.New("it is a zip file, which has no owners: unpack it, and import the directory")
	}
	if err == nil {
		_, err = io.Copy(to, plain)
	}
	return err
}

// runXZ uses the machine's xz, because Go's standard library has no decoder.
func runXZ(ctx context.Context, to io.Writer, from io.Reader) error {
	var complaint bytes.Buffer
	command := exec.CommandContext(ctx, "xz", "--decompress", "--stdout")
	command.Stdin = from
	command.Stderr = &complaint
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		return fmt.Errorf("it is compressed with xz: install xz, or decompress the file (%w)", err)
	}
	_, copied := io.Copy(to, output)
	_ = output.Close() // ends xz if the copy has failed
	if err := command.Wait(); err != nil {
		return cmp.Or(copied, fmt.Errorf("%w: %s", err, bytes.TrimSpace(complaint.Bytes())))
	}
	return copied
}
