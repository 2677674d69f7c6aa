package disk

import (
	"bytes"
	"slices"

	"shoal/runtime/replvol/protocol"
)

// A lost block is sent to other replicas and to backups as the lost marker. Otherwise the receiver would give the corrupt data a valid checksum.
//
// A pod may write the same bytes. Such a literal block is told from a lost one outside its content: on disk it has literalSum in place of its
// checksum, and in transit its extent has a trailer with one byte per block, which is 1 for a literal block. An extent without literal blocks
// has no trailer.
var (
	lostMarker = bytes.Repeat([]byte("shoal:lost block"), Block/16)
	lostSum    = sum(lostMarker)
	literalSum = ^lostSum
)

func isMarker(block []byte) bool { return bytes.Equal(block, lostMarker) }

// matches reports whether a block has the content that its entry in the index stands for.
func matches(block []byte, want uint32) bool {
	return sum(block) == want || want == literalSum && isMarker(block)
}

// splitTrailer returns the blocks of an extent in transit, and which of them are literal.
func splitTrailer(extent []byte) (data []byte, isLiteral func(block int) bool) {
	if len(extent) <= extentSize {
		return extent, func(int) bool { return false }
	}
	return extent[:extentSize], func(block int) bool { return extent[extentSize+block] == 1 }
}

// withTrailer appends a trailer if the extent has markers other than those in lost.
func withTrailer(data []byte, lost []int) []byte {
	for i := range blocks {
		if isMarker(data[i*Block:][:Block]) && !slices.Contains(lost, i) {
			if len(data) == extentSize {
				data = append(data, protocol.Hole(protocol.TrailerSize)...)
			}
			data[extentSize+i] = 1
		}
	}
	return data
}

// markLiterals corrects the checksums that computeSums has computed for literal blocks, and returns all blocks that have the marker.
func markLiterals(sums []uint32, data []byte, isLiteral func(block int) bool) (markers []int) {
	for i := range len(data) / Block {
		if sums[i] == lostSum && isMarker(data[i*Block:][:Block]) {
			markers = append(markers, i)
			if isLiteral(i) {
				sums[i] = literalSum
			}
		}
	}
	return markers
}

// recordMarkers records in the index which markers of a write are lost blocks, before they are written. Recovery after a crash
// computes the checksums of dirty extents from their content, which cannot distinguish lost from literal blocks.
func (d *Disk) recordMarkers(x protocol.Extent, first int, sums []uint32, markers []int) error {
	if len(markers) == 0 {
		return nil
	}
	indexed := make([]uint32, len(sums))
	if err := d.index.sums(indexed, x, first); err != nil {
		return err
	}
	markers = slices.DeleteFunc(markers, func(i int) bool { return (indexed[i] == lostSum) == (sums[i] == lostSum) })
	for _, i := range markers {
		indexed[i] = sums[i]
	}
	if len(markers) == 0 {
		return nil
	}
	if err := d.index.putSums(x, first, indexed); err != nil {
		return err
	}
	return d.index.sync()
}
