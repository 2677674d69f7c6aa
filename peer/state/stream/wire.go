package stream

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/fxamacker/cbor/v2"

	"shoal/consensus/store"
)

// Service is the stream's service on the peer port. A frame is a length (unsigned varint) and one CBOR message. Both ends ignore unknown fields.
const Service = "shoal/feed"

// Limits of a frame, in bytes. A response must hold the largest object of the store.
const (
	maxRequest  = 512 << 10
	maxResponse = 40 << 20
	// frameFill is the size at which an update continues in the next frame.
	frameFill = 256 << 10
)

// topicID names the keys of one kind in one shard.
type topicID struct {
	_     struct{} `cbor:",toarray"`
	Shard uint8
	Kind  kindID
}

func (id topicID) valid() bool {
	return int(id.Kind) < len(kinds) && kinds[id.Kind].meta == (id.Shard == 0)
}

func (id topicID) kind() *kind { return &kinds[id.Kind] }

type verb uint8

const (
	// subscribe starts a topic. It is valid once per topic and connection.
	subscribe verb = iota + 1
	// barrier asks for a response once the guest has been sent all that the topic's shard had committed when the request arrived.
	barrier
	// selectPods replaces the namespaces whose pods the guest receives.
	selectPods
)

// request is a guest's message.
type request struct {
	Verb  verb    `cbor:"1,keyasint"`
	Topic topicID `cbor:"2,keyasint"`
	ID    uint64  `cbor:"3,keyasint,omitempty"`
	// Revision and Digests describe what a subscribing guest holds.
	Revision   store.Revision `cbor:"4,keyasint,omitempty"`
	Digests    *digests       `cbor:"5,keyasint,omitempty"`
	Namespaces []string       `cbor:"6,keyasint,omitempty"`
}

// response is a feeder's message. An empty one is a heartbeat.
type response struct {
	Update *update `cbor:"1,keyasint,omitempty"`
	// ID completes a request, with Error if it failed.
	ID    uint64 `cbor:"2,keyasint,omitempty"`
	Error string `cbor:"3,keyasint,omitempty"`
	// Isolated is a heartbeat of a feeder that reaches no quorum of the meta shard, and wants this guest to look for another; see scouts.
	Isolated bool `cbor:"4,keyasint,omitempty"`
}

// update brings a topic to its state at Revision.
type update struct {
	Topic    topicID        `cbor:"1,keyasint"`
	Revision store.Revision `cbor:"2,keyasint,omitempty"`
	Items    []item         `cbor:"3,keyasint,omitempty"`
	// More says that the update continues in the next frame.
	More bool `cbor:"4,keyasint,omitempty"`
	// Sync is set in the first update after subscribe and selectPods.
	Sync *syncState `cbor:"5,keyasint,omitempty"`
}

type syncState struct {
	// Replaced has a bit for each bucket that the items replace.
	Replaced   uint32   `cbor:"1,keyasint,omitempty"`
	Namespaces []string `cbor:"2,keyasint,omitempty"`
}

// item is the state of one key, without the topic's prefix. An item without Value and Delta is a deletion, or in a topic of names a change.
type item struct {
	Key   string `cbor:"1,keyasint,omitempty"`
	Value []byte `cbor:"2,keyasint,omitempty"`
	// Mod is set for the guest's own objects, whose resourceVersion it writes back.
	Mod store.Revision `cbor:"3,keyasint,omitempty"`
	// Delta builds the value from the previous one. Hash is that of the result.
	Delta []byte `cbor:"4,keyasint,omitempty"`
	Hash  uint64 `cbor:"5,keyasint,omitempty"`
}

// hash identifies a key's state on every feeder. It is never 0, which stands for no state.
func (i *item) hash() uint64 {
	h := sha256.New()
	fmt.Fprintf(h, "%q %d ", i.Key, int64(i.Mod))
	_, _ = h.Write(i.Value) // a hash never fails
	return binary.BigEndian.Uint64(h.Sum(nil)) | 1
}

// digests has for each bucket of keys the XOR of their hashes.
type digests [32]uint64

func bucket(key string) uint32 { return crc32.ChecksumIEEE([]byte(key)) % uint32(len(digests{})) }

var errMalformed = errors.New("malformed feed message")

var decoding = func() cbor.DecMode {
	mode, err := cbor.DecOptions{MaxNestedLevels: 8, MaxArrayElements: 1 << 16, MaxMapPairs: 32, UTF8: cbor.UTF8DecodeInvalid}.DecMode()
	if err != nil {
		panic(err) // the options are constants
	}
	return mode
}()

// readFrame decodes the next frame into message, and returns the frame's size. Its error is io.EOF only between frames.
func readFrame(r *bufio.Reader, limit uint64, message any) (int, error) {
	size, err := binary.ReadUvarint(r)
	if err != nil {
		return 0, err
	}
	if size > limit {
		return 0, fmt.Errorf("%w: a frame of %d bytes", errMalformed, size)
	}
	payload, err := io.ReadAll(io.LimitReader(r, int64(size))) // grows with what arrives, not with what was announced
	if err != nil {
		return 0, err
	}
	if uint64(len(payload)) < size {
		return 0, io.ErrUnexpectedEOF
	}
	if err := decoding.Unmarshal(payload, message); err != nil {
		return 0, fmt.Errorf("%w: %v", errMalformed, err)
	}
	return len(binary.AppendUvarint(nil, size)) + len(payload), nil
}

func writeFrame(w io.Writer, message any) error {
	payload, err := cbor.Marshal(message)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.AppendUvarint(nil, uint64(len(payload))), payload...))
	return err
}

// writeUpdate writes an update in frames of bounded size.
func writeUpdate(w io.Writer, u update) error {
	for rest := u.Items; ; {
		n := 0
		for size := 0; n < len(rest) && size < frameFill; n++ {
			size += len(rest[n].Key) + len(rest[n].Value) + len(rest[n].Delta) + 16
		}
		u.Items, rest = rest[:n], rest[n:]
		u.More = len(rest) > 0
		if err := writeFrame(w, response{Update: &u}); err != nil || !u.More {
			return err
		}
	}
}

// readResponse reads the next response, with the whole of its update.
func readResponse(r *bufio.Reader) (whole response, size int, err error) {
	if size, err = readFrame(r, maxResponse, &whole); err != nil || whole.Update == nil {
		return whole, size, err
	}
	for u := whole.Update; u.More; {
		var next response
		n, err := readFrame(r, maxResponse, &next)
		if err != nil {
			return whole, size, fmt.Errorf("%w: an update is cut short: %v", errMalformed, err)
		}
		if next.Update == nil || next.Update.Topic != u.Topic {
			return whole, size, fmt.Errorf("%w: an update is interrupted", errMalformed)
		}
		u.Items, u.More, size = append(u.Items, next.Update.Items...), next.Update.More, size+n
	}
	return whole, size, nil
}
