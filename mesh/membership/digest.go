package membership

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
)

// What lost packets have withheld arrives when two peers exchange their whole state. That takes a TLS handshake and work for each member, and is
// nearly always for nothing. So the answer to a probe carries a digest of who is alive, and peers exchange when theirs go on differing.
const (
	// Digests may differ for differFor, while news is on its way. That counts anew when none has differed for agreeFor.
	differFor = 5 * time.Second
	agreeFor  = 2 * time.Second
	// exchangePause lies between two exchanges at least, and once more for each exchangeScale members.
	exchangePause = 10 * time.Second
	exchangeScale = 64
)

// digest is sent in the response to each probe.
type digest struct {
	// differs gets the address of a member to exchange with.
	differs chan string

	mu    sync.Mutex
	alive map[string]uint64 // hashes by peer ID
	sum   uint64
	// Others' have differed from since until last. Nothing is exchanged before rested.
	since, last, rested time.Time
}

func newDigest() *digest { return &digest{differs: make(chan string), alive: map[string]uint64{}} }

// note takes in what serf says of a member. All tags count, also those that only other releases know.
func (d *digest) note(member serf.Member, alive bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sum ^= d.alive[member.Name]
	delete(d.alive, member.Name)
	if !alive {
		return
	}
	hash := fnv.New64a()
	fmt.Fprintf(hash, "%s %s %d", member.Name, member.Addr, member.Port)
	for _, key := range slices.Sorted(maps.Keys(member.Tags)) {
		fmt.Fprintf(hash, " %s=%s", key, member.Tags[key])
	}
	d.alive[member.Name] = hash.Sum64()
	d.sum ^= hash.Sum64()
}

// AckPayload implements memberlist.PingDelegate.
func (d *digest) AckPayload() []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return binary.BigEndian.AppendUint64(nil, d.sum)
}

// NotifyPingComplete implements memberlist.PingDelegate. A peer of a release without digests differs, and so is exchanged with as it expects.
func (d *digest) NotifyPingComplete(other *memberlist.Node, _ time.Duration, theirs []byte) {
	if !bytes.Equal(theirs, d.AckPayload()) {
		d.mayDiffer(other.Address())
	}
}

// mayDiffer is for a member whose digest is another, or unknown: memberlist passes on none that comes late, through others or over a stream.
func (d *digest) mayDiffer(address string) {
	if !d.differed(time.Now()) {
		return
	}
	select {
	case d.differs <- address:
	default: // an exchange is under way
	}
}

// differed notes that another's digest is not this one, and reports whether it is time to exchange.
func (d *digest) differed(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.last) > agreeFor {
		d.since = now
	}
	if d.last = now; now.Sub(d.since) < differFor || now.Before(d.rested) {
		return false
	}
	d.rested = now.Add(exchangePause * time.Duration(1+len(d.alive)/exchangeScale))
	return true
}

// exchange does so with those whose digests differ, until serf stops.
func (m *Membership) exchange() {
	for {
		select {
		case <-m.serf.ShutdownCh():
			return
		case address := <-m.digest.differs:
			if _, err := m.serf.Memberlist().Join([]string{address}); err != nil { // serf's own Join would tell everybody of it
				m.logger.Debug("the members could not be compared with another peer's", "address", address, "error", err)
			}
		}
	}
}
