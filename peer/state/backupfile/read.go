package backupfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"strings"

	"filippo.io/age"

	"shoal/consensus/store"
)

// ageMagic begins every age file.
const ageMagic = "age-encryption.org/v1"

// passphraseMark follows ageMagic in a file that is encrypted with a passphrase.
const passphraseMark = "\n-> scrypt "

// Reader reads a backup. The file is verified only when Next returns io.EOF, so read a file to its end once before you use it.
type Reader struct {
	r      *bufio.Reader
	sum    hash.Hash
	head   Head
	secret []byte
	shard  uint64
	begun  bool
	totals Totals
	ended  bool
}

// NewReader reads the header and the secrets. Errors: ErrDamaged, ErrNewer, ErrPassphrase, ErrKey, and those of r.
func NewReader(r io.Reader, key Key) (*Reader, error) {
	br := &Reader{r: bufio.NewReaderSize(r, 64<<10), sum: sha256.New()}
	if err := br.unseal(key); err != nil {
		return nil, err
	}
	begin := make([]byte, len(magic))
	if err := br.raw(begin); err != nil {
		return nil, err
	}
	if string(begin) != magic {
		return nil, fmt.Errorf("%w: this is not a backup of a Shoal cluster", ErrDamaged)
	}
	body, err := br.expect(kindHead)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(body, &br.head); err != nil {
		return nil, fmt.Errorf("%w: its header is not readable", ErrDamaged)
	}
	if br.head.Format > Format {
		return nil, fmt.Errorf("%w (%s, format %d; this binary reads %d): restore it with that version or a later one",
			ErrNewer, br.head.Version, br.head.Format, Format)
	}
	if br.head.Format < 1 {
		return nil, fmt.Errorf("%w: its header names no format", ErrDamaged)
	}
	if br.secret, err = br.expect(kindSecrets); err != nil {
		return nil, err
	}
	br.secret = bytes.Clone(br.secret)
	return br, nil
}

// unseal adds decryption to the stream if the file is encrypted.
func (r *Reader) unseal(key Key) error {
	begin, err := r.r.Peek(len(ageMagic))
	if err != nil || string(begin) != ageMagic {
		return nil // not encrypted, or too short, which the next read reports
	}
	// The line after the magic shows whether the file needs a passphrase or a secret key.
	kind, with := ErrPassphrase, "its passphrase with --passphrase-file"
	if begin, err = r.r.Peek(len(ageMagic + passphraseMark)); err == nil && !strings.HasSuffix(string(begin), passphraseMark) {
		kind, with = ErrKey, "the file of its secret key with --key-file"
	}
	if len(key) == 0 {
		return fmt.Errorf("%w: give %s", kind, with)
	}
	clear, err := age.Decrypt(r.r, key...)
	if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
		return fmt.Errorf("%w, and what was given does not open it: give %s", kind, with)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	r.r = bufio.NewReaderSize(clear, 64<<10)
	return nil
}

// Head returns the file's header.
func (r *Reader) Head() Head { return r.head }

// Secrets returns the cluster's secrets, as they were passed to NewWriter.
func (r *Reader) Secrets() []byte { return r.secret }

// Totals are complete once Next has returned io.EOF.
func (r *Reader) Totals() Totals { return r.totals }

// Next returns the next keys of a shard. io.EOF means that the whole file is intact. Errors: ErrDamaged, and those of the stream.
func (r *Reader) Next() (shard uint64, kvs []store.KV, err error) {
	for !r.ended {
		kind, body, err := r.frame()
		if err != nil {
			return 0, nil, err
		}
		switch kind {
		case kindShard:
			var n int
			if r.shard, n = binary.Uvarint(body); n != len(body) || r.shard > store.MaxShard {
				return 0, nil, fmt.Errorf("%w: bad shard number", ErrDamaged)
			}
			r.begun = true
			r.totals.Shards++
		case kindKeys:
			kvs, err := store.DecodeKVs(body)
			if err != nil || !r.begun {
				return 0, nil, fmt.Errorf("%w: unreadable keys of shard %d", ErrDamaged, r.shard)
			}
			r.totals.Keys += int64(len(kvs))
			return r.shard, kvs, nil
		case kindEnd:
			return 0, nil, r.end(body)
		default:
			return 0, nil, fmt.Errorf("%w: unknown part %q", ErrDamaged, kind)
		}
	}
	return 0, nil, io.EOF
}

// end compares the trailer with what was read.
func (r *Reader) end(body []byte) error {
	var said Totals
	if err := json.Unmarshal(body, &said); err != nil {
		return fmt.Errorf("%w: its end is not readable", ErrDamaged)
	}
	if !bytes.Equal(said.Sum, r.totals.Sum) || said.Keys != r.totals.Keys || said.Shards != r.totals.Shards {
		return fmt.Errorf("%w: its checksum does not match", ErrDamaged)
	}
	if _, err := r.r.ReadByte(); err != io.EOF {
		return fmt.Errorf("%w: there is something behind its end", ErrDamaged)
	}
	r.ended = true
	return io.EOF
}

func (r *Reader) expect(want byte) ([]byte, error) {
	kind, body, err := r.frame()
	if err == nil && kind != want {
		err = fmt.Errorf("%w: part %q where %q should be", ErrDamaged, kind, want)
	}
	return body, err
}

func (r *Reader) frame() (kind byte, body []byte, err error) {
	r.totals.Sum = r.sum.Sum(nil) // of everything before this frame
	head := make([]byte, 5)
	if err := r.raw(head); err != nil {
		return 0, nil, err
	}
	size := binary.BigEndian.Uint32(head[1:])
	if size > maxFrame {
		return 0, nil, fmt.Errorf("%w: a part of %d bytes", ErrDamaged, size)
	}
	body = make([]byte, size)
	if err := r.raw(body); err != nil {
		return 0, nil, err
	}
	check := make([]byte, 4)
	if err := r.raw(check); err != nil {
		return 0, nil, err
	}
	if crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, body) != binary.BigEndian.Uint32(check) {
		return 0, nil, fmt.Errorf("%w: a checksum does not match", ErrDamaged)
	}
	return head[0], body, nil
}

func (r *Reader) raw(b []byte) error {
	if _, err := io.ReadFull(r.r, b); err != nil {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("%w: it is truncated", ErrDamaged)
		}
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	r.sum.Write(b) //nolint:errcheck // a hash never fails
	return nil
}

// Verify reads a whole backup, and returns its header and trailer. Errors: those of NewReader and Next.
func Verify(r io.Reader, key Key) (Head, Totals, error) {
	br, err := NewReader(r, key)
	if err != nil {
		return Head{}, Totals{}, err
	}
	for {
		if _, _, err := br.Next(); err != nil {
			if errors.Is(err, io.EOF) {
				return br.Head(), br.Totals(), nil
			}
			return br.Head(), br.Totals(), err
		}
	}
}
