package lists

import (
	"context"
	goruntime "runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"

	"shoal/peer/api/loopback"
)

const (
	// pageGarbage is how much garbage, in bytes and as a part of what is alive, the pages of long lists leave before it is collected. The part is
	// less than what the collector itself waits for in a peer with a large store, or each would collect after the other.
	pageGarbage     = 32 << 20
	pageGarbagePart = 5
)

// collecting lets one list at a time collect, for all of them.
var collecting sync.Mutex

// heap is the state of the process's heap, in bytes.
type heap struct {
	allocated uint64 // since the process started
	live      uint64 // at the last collection
	objects   uint64 // live and garbage
}

func readHeap() heap {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return heap{allocated: sample[0].Value.Uint64(), live: sample[1].Value.Uint64(), objects: sample[2].Value.Uint64()}
}

// worthCollecting counts only the garbage since start. A busy peer always has older garbage, and a short list would wait longer for its
// collection than for all its objects.
func (h heap) worthCollecting(start heap) bool {
	garbage := min(h.objects-min(h.objects, h.live), h.allocated-start.allocated)
	return garbage > max(pageGarbage, h.live/pageGarbagePart)
}

// collectPages collects what the pages of long lists have left since a list's start, once that is worth it. The collector would do so too, but
// beside the lists: while it goes through a large store on a busy machine, they go on and leave as much again.
func collectPages(start heap) {
	collecting.Lock()
	defer collecting.Unlock()
	if readHeap().worthCollecting(start) {
		goruntime.GC()
	}
}

// listTurns are as many as there are processors: parts of long lists, whichever client asks for them, are worked on by no more at a time. Else those
// who list everything, administrators included, would make others wait for a processor behind all of their lists. While more than one long list is
// under way they have crowdTurns, which leave a processor to others: Go looks for requests that have come only where one has nothing to do, or every
// 10 ms.
var (
	listTurns    = make(chan struct{}, goruntime.GOMAXPROCS(0))
	crowdTurns   = make(chan struct{}, max(1, goruntime.GOMAXPROCS(0)-1))
	longUnderWay atomic.Int64
)

// awaitListTurn waits until a further part of a list may be worked on, and returns what to do after that. The process itself does not wait.
func awaitListTurn(ctx context.Context) (done func()) {
	if _, own := loopback.UserOf(ctx); own {
		return func() {}
	}
	turns := listTurns
	if longUnderWay.Load() > 1 {
		turns = crowdTurns
	}
	select {
	case turns <- struct{}{}:
		return func() { <-turns }
	case <-ctx.Done(): // the work will say so
		return func() {}
	}
}

// letOthersIn has a long list step back after every few objects for requests that wait for a processor. A small request goes through half a dozen
// goroutines, and each would otherwise wait until Go takes the processor away from a list, after 10 ms.
func letOthersIn(i int) {
	if i%fewObjects == fewObjects-1 {
		goruntime.Gosched()
	}
}

const fewObjects = 4

// wholeListPart is how many objects are worked on at a time.
const wholeListPart = 256

// inParts works on n objects in parts, on all processors, and hands over what came out in the order of the parts. It ends at the first error.
func inParts[T any](ctx context.Context, n int, work func(from, to int) (T, error), take func(T) error) error {
	type outcome struct {
		made T
		err  error
	}
	start := readHeap()
	ctx, cancel := context.WithCancel(ctx)
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel()
	parts := make(chan chan outcome, goruntime.GOMAXPROCS(0))
	working.Go(func() {
		defer close(parts)
		for from := 0; from < n; from += wholeListPart {
			part := make(chan outcome, 1)
			select {
			case parts <- part:
			case <-ctx.Done():
				return
			}
			working.Go(func() {
				defer awaitListTurn(ctx)()
				made, err := work(from, min(from+wholeListPart, n))
				part <- outcome{made, err}
			})
		}
	})
	for part := range parts {
		out := <-part
		if out.err != nil {
			return out.err
		}
		if err := take(out.made); err != nil {
			return err
		}
		collectPages(start)
	}
	return ctx.Err()
}
