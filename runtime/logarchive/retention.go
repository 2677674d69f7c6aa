package logarchive

import (
	"cmp"
	"slices"
	"time"
)

// Limits bound the archive. The live files of existing pods do not count.
type Limits struct {
	// Age is how long a file is kept after its last line. 0 keeps no archive.
	Age   time.Duration `json:"age"`
	Bytes int64         `json:"bytes"`
}

// DefaultLimits apply until SetLimits is called for the first time.
var DefaultLimits = Limits{Age: 7 * 24 * time.Hour, Bytes: 1 << 30}

// maxItems bounds the index in memory, and the inodes.
const maxItems = 10_000

// item is a file that the retention can delete: a segment, or with seq -1 the exit of a run.
type item struct {
	namespace string
	// time never decreases within a run, so that a run loses its files in order.
	time, size int64
	run        *run
	seq        int
}

// expire splits off the items to delete: those before oldest, and then the oldest of the largest namespace, until the rest is within the limits.
// So a noisy app cannot erase the logs of the others. Items of equal time keep their order. PURE.
func expire(items []item, oldest, maxBytes int64, maxCount int) (aged, excess []item) {
	items = slices.Clone(items)
	slices.SortStableFunc(items, func(a, b item) int { return cmp.Compare(a.time, b.time) })
	type usage struct {
		items []item
		bytes int64
	}
	var namespaces []*usage
	byName := map[string]*usage{}
	var bytes int64
	for _, i := range items {
		if i.time < oldest {
			aged = append(aged, i)
			continue
		}
		u := byName[i.namespace]
		if u == nil {
			u = new(usage)
			byName[i.namespace] = u
			namespaces = append(namespaces, u)
		}
		u.items = append(u.items, i)
		u.bytes += i.size
		bytes += i.size
	}
	for count := len(items) - len(aged); count > 0 && (bytes > maxBytes || count > maxCount); count-- {
		largest := slices.MaxFunc(namespaces, func(a, b *usage) int {
			if bytes > maxBytes {
				return cmp.Or(cmp.Compare(a.bytes, b.bytes), len(a.items)-len(b.items))
			}
			return len(a.items) - len(b.items)
		})
		i := largest.items[0]
		excess = append(excess, i)
		largest.items = largest.items[1:]
		largest.bytes -= i.size
		bytes -= i.size
	}
	return aged, excess
}
