package stream

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"time"

	"shoal/internal/atomicfile"
)

// The file is a header frame and then one update for each topic, in the stream's format. It is a cache: a file that cannot be read is ignored.

const (
	// useSavedAfter is how long readers wait for a feeder before they get the saved state, which may be older than the kernel's rules.
	useSavedAfter = 3 * time.Second
	// The guest's pods and the policies are saved within saveSoon, and all else within saveEventually and at shutdown.
	saveSoon, saveEventually = 2 * time.Second, time.Minute
	// followsWithin is how long after a change of the pods other changes are saved soon, too: a pod's endpoints follow its readiness.
	followsWithin = 15 * time.Second
)

type fileHeader struct {
	PeerID string `cbor:"1,keyasint"`
	Sum    uint32 `cbor:"2,keyasint"` // CRC-32 of the rest
}

func (c *Client) load() {
	if c.config.File == "" {
		return
	}
	content, err := os.ReadFile(c.config.File)
	if err == nil {
		c.replicas, err = decodeFile(content, c.config.PeerID)
	}
	if err != nil {
		c.replicas = map[topicID]*replica{}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.config.Log.Warn("ignoring the saved state of the cluster; this guest waits for a feeder", "file", c.config.File, "error", err)
	}
}

func decodeFile(content []byte, peerID string) (map[topicID]*replica, error) {
	var header fileHeader
	r := bufio.NewReader(bytes.NewReader(content))
	size, err := readFrame(r, maxRequest, &header)
	switch {
	case err != nil:
		return nil, err
	case header.PeerID != peerID:
		return nil, fmt.Errorf("it belongs to peer %s", header.PeerID)
	case header.Sum != crc32.ChecksumIEEE(content[size:]):
		return nil, errors.New("its checksum is wrong")
	}
	for replicas := map[topicID]*replica{}; ; {
		next, _, err := readResponse(r)
		if errors.Is(err, io.EOF) {
			return replicas, nil
		}
		if err != nil {
			return nil, err
		}
		if next.Update == nil || !next.Update.Topic.valid() {
			continue // of a newer version
		}
		saved := newReplica(next.Update.Topic)
		if _, err := saved.apply(next.Update); err != nil {
			return nil, err
		}
		saved.saved, saved.recent, replicas[saved.id] = true, nil, saved
	}
}

// useSaved lets readers have the saved topics that no feeder has sent yet.
func (c *Client) useSaved() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.replicas {
		if r.saved && !r.listed {
			r.listed = true
			r.changed.fire()
		}
	}
}

// saveLater notes that a topic has changed. The caller holds the lock.
func (c *Client) saveLater(id topicID) {
	if id.Kind == kindPods {
		c.podsChanged = time.Now()
	}
	delay := saveEventually
	if r := c.replicas[id]; !r.listed || time.Since(c.podsChanged) < followsWithin || id.Kind == kindPolicies || id.Kind == kindClusterPolicies {
		delay = saveSoon
	}
	if due := time.Now().Add(delay); !id.kind().names && (c.saveDue.IsZero() || due.Before(c.saveDue)) {
		c.saveDue = due
		c.saveWanted.fire()
	}
}

func (c *Client) keepSaved(ctx context.Context) {
	for c.config.File != "" {
		c.mu.Lock()
		due, sooner := c.saveDue, c.saveWanted.wait()
		c.mu.Unlock()
		var timeout <-chan time.Time
		if !due.IsZero() {
			timeout = time.After(time.Until(due))
		}
		select {
		case <-sooner:
		case <-timeout:
			c.save()
		case <-ctx.Done():
			c.save()
			return
		}
	}
}

func (c *Client) save() {
	var updates []update
	c.mu.Lock()
	for _, r := range c.replicas {
		if !c.saveDue.IsZero() && (r.listed || r.saved) && !r.id.kind().names {
			updates = append(updates, r.snapshot())
		}
	}
	c.saveDue = time.Time{}
	c.mu.Unlock()
	if len(updates) == 0 {
		return
	}
	var header, body bytes.Buffer
	var err error
	for _, u := range updates {
		err = errors.Join(err, writeUpdate(&body, u))
	}
	if err = errors.Join(err, writeFrame(&header, fileHeader{c.config.PeerID, crc32.ChecksumIEEE(body.Bytes())})); err == nil {
		err = atomicfile.Write(c.config.File, append(header.Bytes(), body.Bytes()...), atomicfile.Durable)
	}
	if err != nil {
		c.config.Log.Warn("could not save the state of the cluster; after a reboot without a feeder, this guest would use an older one", "error", err)
	}
}
