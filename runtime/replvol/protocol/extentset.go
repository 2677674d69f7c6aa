package protocol

import (
	"iter"
	"math/bits"
)

// ExtentSet is a bitmap of extents. The zero value is empty.
type ExtentSet []uint64

// NewExtentSet returns the set of a list.
func NewExtentSet(list []Extent) (s ExtentSet) {
	for _, x := range list {
		s.Add(x)
	}
	return s
}

// Has reports whether x is in the set.
func (s ExtentSet) Has(x Extent) bool { return int(x/64) < len(s) && s[x/64]&(1<<(x%64)) != 0 }

// Add puts x into the set.
func (s *ExtentSet) Add(x Extent) {
	if missing := int(x/64) + 1 - len(*s); missing > 0 {
		*s = append(*s, make(ExtentSet, missing)...)
	}
	(*s)[x/64] |= 1 << (x % 64)
}

// Remove takes x out of the set.
func (s ExtentSet) Remove(x Extent) {
	if s.Has(x) {
		s[x/64] &^= 1 << (x % 64)
	}
}

// All yields the extents in ascending order.
func (s ExtentSet) All() iter.Seq[Extent] {
	return func(yield func(Extent) bool) {
		for i, word := range s {
			for ; word != 0; word &= word - 1 {
				if !yield(Extent(i*64 + bits.TrailingZeros64(word))) {
					return
				}
			}
		}
	}
}

// Within reports whether other has every extent of the set.
func (s ExtentSet) Within(other ExtentSet) bool {
	for i, word := range s {
		if i < len(other) {
			word &^= other[i]
		}
		if word != 0 {
			return false
		}
	}
	return true
}
