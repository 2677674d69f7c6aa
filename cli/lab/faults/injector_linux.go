package faults

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"shoal/cli/lab"
	"shoal/peer/host/datadir"
)

// Config says what the hosts get.
type Config struct {
	// Disk gives every peer's data directory a disk of its own, of so many bytes, that can be filled and broken; 0 means a directory.
	Disk int64
	// SlowDisks prepares those disks for SlowDisk. Their I/O then passes through this process.
	SlowDisks bool
	// StoreDisk gives the store in every peer's data directory a disk of its own, of so many bytes, for HangStore.
	StoreDisk int64
	// Memory is how many bytes of memory the pods of a peer may have together; 0 means the machine's.
	Memory int64
	// Clocks gives every peer's process a clock that SetClock sets wrong. Reading it then takes a system call.
	Clocks bool
}

// Injector equips the hosts of one lab, and hurts them.
type Injector struct {
	cfg Config

	mu    sync.Mutex
	hosts []*host
}

// host is what an injector keeps of a host.
type host struct {
	peer  *lab.Peer
	clock *clock // nil for the machine's
	relay *relay // nil for a line that is as it should be
	disk  bool   // it has one of its own

	slowDisk *slowDisk // nil without Config.SlowDisks
}

// New makes an injector. Its Equip belongs into the lab's Config.
func New(cfg Config) *Injector { return &Injector{cfg: cfg} }

// Equip prepares a host on which nothing runs yet.
func (i *Injector) Equip(peer *lab.Peer) error {
	h := &host{peer: peer}
	if i.cfg.Clocks {
		h.clock = &clock{}
		peer.Hooks.Start = h.clock.start
	}
	i.mu.Lock()
	i.hosts = append(i.hosts, h)
	i.mu.Unlock()
	peer.Hooks.Close = h.release
	if i.cfg.Memory > 0 {
		if err := limitMemory(peer, i.cfg.Memory); err != nil {
			return err
		}
	}
	if i.cfg.Disk > 0 {
		h.disk = true
		mount := mountDisk
		if i.cfg.SlowDisks {
			h.slowDisk = &slowDisk{size: i.cfg.Disk}
			mount = h.slowDisk.mount
		}
		if err := giveDisk(peer, i.cfg.Disk, mount); err != nil {
			return err
		}
	}
	if i.cfg.StoreDisk > 0 {
		return mountNew(datadir.Dir(peer.Dir).Store(), peer.Dir+".store", i.cfg.StoreDisk)
	}
	return nil
}

// release undoes what Equip and the faults have done to a host where nothing runs any more.
func (h *host) release() error {
	if h.clock != nil {
		h.clock.close()
	}
	err := h.mendLine()
	if h.disk {
		err = errors.Join(err, removeDisk(h.peer))
	}
	return err
}

func (i *Injector) host(peer *lab.Peer) (*host, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	at := slices.IndexFunc(i.hosts, func(h *host) bool { return h.peer == peer })
	if at < 0 {
		return nil, fmt.Errorf("%s was not equipped for faults", peer.Name)
	}
	return i.hosts[at], nil
}

// peers are those on all equipped hosts.
func (i *Injector) peers() []*lab.Peer {
	i.mu.Lock()
	defer i.mu.Unlock()
	var all []*lab.Peer
	for _, h := range i.hosts {
		all = append(all, h.peer)
	}
	return all
}
