package volumefile

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"shoal/peer/backup/target"
	"shoal/peer/state/backupfile"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

// Reader reads the volume backups in a location.
type Reader struct {
	Place target.Depot
	Key   backupfile.Key
}

// Merge writes a volume as it was at a backup: the head, and each extent once. It reads the whole chain. If a file is missing or damaged, the error
// names that file and the end marker is not written, so no importer accepts the stream.
func (r Reader) Merge(ctx context.Context, to io.Writer, head *Head) error {
	if err := disk.WriteHead(to, head); err != nil {
		return err
	}
	seen := map[protocol.Extent]bool{}
	var unwritten error
	err := r.walk(ctx, head.Name(), func(h *Head, extents io.Reader) error {
		err := disk.ReadExtents(extents, h.Size, func(x protocol.Extent, data []byte) error {
			if !seen[x] {
				seen[x], unwritten = true, disk.WriteExtent(to, x, data)
			}
			return errors.Join(unwritten, ctx.Err())
		})
		if err == nil {
			_, err = io.Copy(io.Discard, extents) // the last checksums follow the end marker
		}
		return err
	})
	switch {
	case unwritten != nil:
		return unwritten
	case err != nil:
		return err
	default:
		return disk.WriteEnd(to)
	}
}

// Verify reads the whole chain of a backup, as a restore would.
func (r Reader) Verify(ctx context.Context, head *Head) error { return r.Merge(ctx, io.Discard, head) }

// VerifyHeads reads the heads of the chain of a backup.
func (r Reader) VerifyHeads(ctx context.Context, head *Head) error {
	return r.walk(ctx, head.Name(), func(*Head, io.Reader) error { return nil })
}

// Head reads the head of a file.
func (r Reader) Head(ctx context.Context, name string) (head *Head, err error) {
	err = r.read(ctx, name, func(h *Head, _ io.Reader) error { head = h; return nil })
	return head, err
}

// walk visits the files of a chain, the newest first.
func (r Reader) walk(ctx context.Context, name string, visit func(*Head, io.Reader) error) error {
	for later := (*Head)(nil); name != ""; name = later.After {
		err := r.read(ctx, name, func(head *Head, extents io.Reader) error {
			if later != nil && (head.Volume != later.Volume || !head.Time.Before(later.Time)) {
				return errors.New("it does not belong to this chain")
			}
			later = head
			return visit(head, extents)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// read opens one file. Its errors name the file and the cause.
func (r Reader) read(ctx context.Context, name string, use func(*Head, io.Reader) error) error {
	if len(r.Key) == 0 {
		return errors.New("volume backups are encrypted: pass the file from `peer backup key` with --key-file")
	}
	return target.Read(ctx, r.Place, name, func(file io.Reader) error { return r.decode(ctx, file, name, use) })
}

func (r Reader) decode(ctx context.Context, file io.Reader, name string, use func(*Head, io.Reader) error) error {
	damaged := func(err error) error { return fmt.Errorf("backup file %s is truncated or damaged: %w", name, err) }
	decrypted, err := age.Decrypt(file, r.Key...)
	if wrongKey := (*age.NoIdentityMatchError)(nil); errors.As(err, &wrongKey) {
		return fmt.Errorf("backup file %s is encrypted for another key", name)
	}
	if err != nil {
		return damaged(err)
	}
	unpacked, err := zstd.NewReader(decrypted, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(window))
	if err != nil {
		return err
	}
	defer unpacked.Close()
	stream, head := bufio.NewReaderSize(unpacked, maxHead), &Head{}
	switch err := disk.ReadHead(stream, head); {
	case err != nil:
		return damaged(err)
	case head.Format > Format:
		return fmt.Errorf("backup file %s has format %d, and this version reads format %d: use a newer version", name, head.Format, Format)
	case head.Name() != name:
		return fmt.Errorf("backup file %s contains another backup, %s", name, head.Name())
	}
	if err = use(head, stream); err != nil && ctx.Err() == nil {
		return damaged(err)
	}
	return err
}
