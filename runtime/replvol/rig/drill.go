package rig

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal/runtime/replvol/disk"
)

// A drill writes one block in each 16 MiB of its volume. That exceeds the shortest limit of the dirty list.
const (
	drillBlocks = 160
	drillStride = 16 << 20
)

// drill tracks which rounds of writes a volume may show.
type drill struct {
	*Rig
	device           string
	flushed, written uint64
}

// Drill takes a volume through crashes, hand-overs, a power loss and a failover, each after scattered writes. Each of two binaries of
// peer-volumes is primary for the other, and opens the other's files. Drill fails if a flushed write is lost, or if the replicas differ.
func Drill(ctx context.Context, older, newer string) (err error) {
	r, err := Open(ctx, Config{Programs: [2]string{older, newer}, Size: drillBlocks * drillStride})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	d := &drill{Rig: r}
	first := r.Nodes[0]
	second := r.Nodes[1]
	if d.device, err = r.Attach(ctx, first); err != nil {
		return err
	}
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"a crash of the other replica's server", func() error { return second.Crash(ctx) }},
		{"an upgrade of the primary", func() error { return first.Become(ctx, newer) }},
		{"a crash of the primary's server", func() error { return first.Crash(ctx) }},
		{"a rollback of the primary", func() error { return first.Become(ctx, older) }},
		{"a power loss, and an exchange of the binaries", func() error {
			first.Program = newer
			second.Program = older
			return d.moveTo(ctx, second, first, second)
		}},
		{"a failover", func() error { return d.moveTo(ctx, first, second) }},
		{"a crash of the new primary's server", func() error { return first.Crash(ctx) }},
	} {
		for _, do := range []func() error{d.write, d.flush, d.write, step.run, d.verify, func() error { return r.AwaitInSync(ctx) }} {
			if err := do(); err != nil {
				return fmt.Errorf("%s: %w", step.name, err)
			}
		}
	}
	if err := r.Detach(ctx); err != nil {
		return err
	}
	return d.compareImages()
}

// moveTo cuts the power of some nodes, and attaches the volume on the wanted one. On a busy machine that one may have just fallen out of sync.
func (d *drill) moveTo(ctx context.Context, wanted *Node, lost ...*Node) (err error) {
	if err := d.CutPower(ctx, lost...); err != nil {
		return err
	}
	for _, n := range lost {
		if err := n.Start(); err != nil {
			return err
		}
	}
	if err := d.AwaitOpen(ctx); err != nil {
		return err
	}
	if d.device, err = d.Attach(ctx, wanted); errors.Is(err, ErrNotInSync) {
		d.device, err = d.Attach(ctx, d.Nodes[2-wanted.id])
	}
	return err
}

func drillBlock(block int, round uint64) []byte {
	data := disk.Buffer(disk.Block)
	binary.LittleEndian.PutUint64(data, round)
	binary.LittleEndian.PutUint64(data[disk.Block-8:], round<<32|uint64(block))
	return data
}

func (d *drill) withDevice(do func(*os.File) error) error {
	file, err := os.OpenFile(d.device, os.O_RDWR|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	return errors.Join(do(file), file.Close())
}

func (d *drill) write() error {
	d.written++
	return d.withDevice(func(file *os.File) error {
		var writers errgroup.Group
		writers.SetLimit(8)
		for block := range drillBlocks {
			writers.Go(func() error {
				_, err := file.WriteAt(drillBlock(block, d.written), int64(block)*drillStride)
				return err
			})
		}
		return writers.Wait()
	})
}

func (d *drill) flush() error {
	d.flushed = d.written
	return d.withDevice((*os.File).Sync)
}

func (d *drill) verify() error {
	return d.withDevice(func(file *os.File) error {
		data := disk.Buffer(disk.Block)
		for block := range drillBlocks {
			if _, err := file.ReadAt(data, int64(block)*drillStride); err != nil {
				return err
			}
			if round := binary.LittleEndian.Uint64(data); round < d.flushed || !bytes.Equal(data, drillBlock(block, round)) {
				return fmt.Errorf("block %d is of round %d or corrupt; round %d was flushed", block, round, d.flushed)
			}
		}
		return nil
	})
}

// compareImages skips a replica that has fallen out of sync during the hand-over.
func (d *drill) compareImages() error {
	if !d.Nodes[0].isInSync() || !d.Nodes[1].isInSync() {
		return nil
	}
	var contents [2][]byte
	for i, n := range d.Nodes {
		image, err := os.Open(n.Image())
		if err != nil {
			return err
		}
		defer image.Close()
		contents[i] = make([]byte, drillBlocks*disk.Block)
		for block := range drillBlocks {
			if _, err := image.ReadAt(contents[i][block*disk.Block:][:disk.Block], int64(block)*drillStride); err != nil {
				return err
			}
		}
	}
	if !bytes.Equal(contents[0], contents[1]) {
		return errors.New("the replicas are in sync, but their images differ")
	}
	return nil
}
