package probes

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"shoal/mesh/tunnel"
)

// probeFile is overwritten in place, so a sync commits no metadata.
const probeFile = ".disk-probe"

// Linux is the real [Host].
type Linux struct {
	// DataDir is a directory on the DataDisk. VolumeDir has the replicas of volumes, and need not exist.
	DataDir, VolumeDir string
	Tunnel             interface{ Status() (tunnel.Status, error) }

	devices [2]atomic.Uint64 // by Disk
	conn    *icmp.PacketConn
	id      int

	mu       sync.Mutex
	sequence int
	replies  map[netip.Addr]int // has an entry for each address that was asked
}

// Open opens the socket for echo requests. It stays open, so the tunnel is also measured by a process without free file descriptors.
func (h *Linux) Open() (err error) {
	if h.conn, err = icmp.ListenPacket("ip4:icmp", "0.0.0.0"); err != nil {
		return fmt.Errorf("open a socket for echo requests: %w", err)
	}
	var filter ipv4.ICMPFilter
	filter.SetAll(true)
	filter.Accept(ipv4.ICMPTypeEchoReply)
	_ = h.conn.IPv4PacketConn().SetICMPFilter(&filter) // it only saves wakeups
	h.id = rand.IntN(1 << 16)
	h.replies = map[netip.Addr]int{}
	go h.receive()
	return nil
}

// Close closes the socket.
func (h *Linux) Close() error { return h.conn.Close() }

func (h *Linux) receive() {
	packet := make([]byte, 128)
	for {
		n, sender, err := h.conn.ReadFrom(packet)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		message, malformed := icmp.ParseMessage(ipv4.ICMPTypeEchoReply.Protocol(), packet[:n])
		if err != nil || malformed != nil || message.Type != ipv4.ICMPTypeEchoReply || message.Body.(*icmp.Echo).ID != h.id {
			continue
		}
		from, _ := netip.AddrFromSlice(sender.(*net.IPAddr).IP.To4())
		h.mu.Lock()
		if _, asked := h.replies[from]; asked {
			h.replies[from]++
		}
		h.mu.Unlock()
	}
}

// Echo implements [Tunnel].
func (h *Linux) Echo(to Neighbor) {
	h.mu.Lock()
	h.sequence++
	h.replies[to.Address] += 0
	request := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: h.id, Seq: h.sequence}}
	h.mu.Unlock()
	if packet, err := request.Marshal(nil); err == nil && h.conn.SetWriteDeadline(time.Now().Add(round)) == nil {
		_, _ = h.conn.WriteTo(packet, &net.IPAddr{IP: to.Address.AsSlice()}) // a packet that cannot be sent is a lost packet
	}
}

// Replies implements [Tunnel].
func (h *Linux) Replies() map[netip.Addr]int {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts := map[netip.Addr]int{}
	for from, count := range h.replies {
		if count > 0 {
			counts[from] = count
		}
	}
	clear(h.replies)
	return counts
}

// Received implements [Tunnel].
func (h *Linux) Received(from []Neighbor) (bytes int64) {
	const sessionLifetime = 3 * time.Minute // what arrives without a session is only the other end's attempts at a handshake
	status, _ := h.Tunnel.Status()          // a tunnel that cannot be read has received nothing
	for _, peer := range status.Peers {
		if time.Since(peer.LastHandshake) < sessionLifetime && slices.ContainsFunc(from, func(n Neighbor) bool { return n.PeerID == peer.ID }) {
			bytes += peer.Received
		}
	}
	return bytes
}

// OpenFile implements [Host].
func (*Linux) OpenFile() error {
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// SyncWrite implements [Disks]. The file is opened each time: that finds a read-only file system, and keeps no mount busy.
func (h *Linux) SyncWrite(disk Disk) error {
	dir := h.DataDir
	var data, own unix.Stat_t
	if disk == VolumeDisk {
		dir = h.VolumeDir
	}
	if err := errors.Join(unix.Stat(h.DataDir, &data), unix.Stat(dir, &own)); err != nil || disk == VolumeDisk && own.Dev == data.Dev {
		return err
	}
	h.devices[disk].Store(own.Dev)
	file, err := os.OpenFile(filepath.Join(dir, probeFile), os.O_WRONLY|os.O_CREATE|unix.O_DSYNC|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write([]byte{'\n'})
	return errors.Join(err, file.Close())
}

// Completed implements [Disks]. A partition shares the load of its device. A file system without a device of its own, such as btrfs or ZFS, gets the
// sum of all devices. The fields are in the kernel's Documentation/block/stat.rst.
func (h *Linux) Completed(disk Disk) (operations, bytes uint64) {
	device := h.devices[disk].Load()
	dir := fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(device), unix.Minor(device))
	files := []string{dir + "/stat"}
	if unix.Access(dir+"/partition", unix.F_OK) == nil {
		files[0] = dir + "/../stat"
	} else if unix.Access(dir, unix.F_OK) != nil {
		files, _ = filepath.Glob("/sys/block/*/stat") // the pattern is valid
	}
	for _, file := range files {
		text, _ := os.ReadFile(file) // a device that is gone does no work
		var counters [7]uint64
		for i, field := range strings.Fields(string(text)) {
			if i < len(counters) {
				counters[i], _ = strconv.ParseUint(field, 10, 64)
			}
		}
		operations += counters[0] + counters[4]
		bytes += 512 * (counters[2] + counters[6])
	}
	return operations, bytes
}
