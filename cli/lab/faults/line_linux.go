package faults

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/cli/lab"
	"shoal/mesh/linkstate"
)

// Line is what is wrong with the line of a host, in both directions. Netem does that where the kernel has it; here frames pass through this
// process, so that no kernel needs to have anything.
type Line struct {
	// Delay is how late every frame comes, Jitter how much later some come, drawn for each: those behind overtake them.
	Delay, Jitter time.Duration
	// Duplicate is the share of frames that come twice, from 0 to 1.
	Duplicate float64
	// Loss is the share that never comes.
	Loss float64
	// Uplink limits what the host sends, in bytes per second. Unlike with SetRate the queue is outside the host, as in a modem.
	Uplink uint64
}

// relay carries frames between a host's cable and the bridge.
type relay struct {
	sockets [2]int
	stop    chan struct{}
	running sync.WaitGroup
}

// SetLine makes the line of a peer what is said; the zero Line mends it.
func (i *Injector) SetLine(peer *lab.Peer, line Line) error {
	h, err := i.host(peer)
	if err != nil {
		return err
	}
	if err := h.mendLine(); err != nil {
		return fmt.Errorf("mending the line of %s: %w", peer.Name, err)
	}
	if line == (Line{}) {
		return nil
	}
	err = peer.Host.AtCable(func(cable, bridge string) (err error) {
		h.relay, err = newRelay(cable, bridge, line)
		return err
	})
	if err != nil {
		return fmt.Errorf("disturbing the line of %s: %w", peer.Name, err)
	}
	return nil
}

// mendLine puts the host's cable back on the bridge, if it is not there.
func (h *host) mendLine() error {
	if h.relay == nil {
		return nil
	}
	err := h.peer.Host.AtCable(h.relay.close)
	if err == nil {
		h.relay = nil
	}
	return err
}

// plugOf and socketOf are the ends of the short cable that stands between the bridge and a host whose frames are relayed.
func plugOf(cable string) string { return "p" + cable }

func socketOf(cable string) string { return "s" + cable }

// newRelay takes a cable off the bridge, puts another one there, and carries frames between the two.
func newRelay(cable, bridge string, line Line) (*relay, error) {
	joint, err := netlink.LinkByName(bridge)
	if err != nil {
		return nil, err
	}
	long, err := netlink.LinkByName(cable)
	if err != nil {
		return nil, err
	}
	short := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: plugOf(cable), MasterIndex: joint.Attrs().Index}, PeerName: socketOf(cable)}
	r := &relay{sockets: [2]int{-1, -1}, stop: make(chan struct{})}
	if err = netlink.LinkAdd(short); err == nil {
		err = r.open(cable, long.Attrs().Index)
	}
	if err == nil && line.Uplink > 0 {
		err = limit(socketOf(cable), line.Uplink)
	}
	if err == nil {
		err = netlink.LinkSetNoMaster(long)
	}
	if err != nil {
		return nil, errors.Join(err, r.close(cable, bridge))
	}
	for i := range r.sockets {
		r.running.Go(func() { r.carry(r.sockets[i], r.sockets[1-i], line) })
	}
	return r, nil
}

// open raises the short cable and opens both sockets.
func (r *relay) open(cable string, long int) error {
	plug, err := netlink.LinkByName(plugOf(cable))
	if err != nil {
		return err
	}
	socket, err := netlink.LinkByName(socketOf(cable))
	if err != nil {
		return err
	}
	if err := errors.Join(netlink.LinkSetUp(plug), netlink.LinkSetUp(socket)); err != nil {
		return err
	}
	if err := linkstate.WaitUp(&netlink.Handle{}, plugOf(cable)); err != nil {
		return err
	}
	for i, index := range []int{long, socket.Attrs().Index} {
		if r.sockets[i], err = frames(index); err != nil {
			return err
		}
	}
	return nil
}

// close ends it and puts the cable back on the bridge.
func (r *relay) close(cable, bridge string) error {
	close(r.stop)
	r.running.Wait()
	var failed []error
	for _, socket := range r.sockets {
		if socket >= 0 {
			failed = append(failed, unix.Close(socket))
		}
	}
	if short, err := netlink.LinkByName(plugOf(cable)); err == nil {
		failed = append(failed, netlink.LinkDel(short))
	}
	joint, err := netlink.LinkByName(bridge)
	if err != nil {
		return errors.Join(append(failed, err)...)
	}
	long, err := netlink.LinkByName(cable)
	if err != nil {
		return errors.Join(append(failed, err)...)
	}
	return errors.Join(append(failed, netlink.LinkSetMasterByIndex(long, joint.Attrs().Index))...)
}

const (
	// largestFrame is what a veth hands over at once when the sender leaves segmenting to the hardware that is not there.
	largestFrame = 80 << 10
	// lineRoom is how many frames may be on the way in one direction; what finds no room is lost, as on a real line.
	lineRoom = 4096
	// readTimeout is how often a reader looks whether the line was mended.
	readTimeout = 100 * time.Millisecond
)

// frames opens a socket for whole frames of an interface (packet(7)), with what the kernel has left to hardware described in front of each
// (PACKET_VNET_HDR), so that unfinished checksums and segments stay what they are.
func frames(index int) (int, error) {
	every := uint16(unix.ETH_P_ALL)
	every = every<<8 | every>>8
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	timeout := unix.NsecToTimeval(readTimeout.Nanoseconds())
	err = errors.Join(
		unix.SetsockoptInt(socket, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1),
		unix.SetsockoptInt(socket, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20),
		unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 16<<20),
		unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &timeout),
		unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: every, Ifindex: index}),
	)
	if err != nil {
		return -1, errors.Join(err, unix.Close(socket))
	}
	return socket, nil
}

// carry takes frames from one socket to another, as the line does, until it is mended.
func (r *relay) carry(from, to int, line Line) {
	room := make(chan struct{}, lineRoom)
	var late sync.WaitGroup
	defer late.Wait()
	buffer := make([]byte, largestFrame)
	for {
		select {
		case <-r.stop:
			return
		default:
		}
		n, err := unix.Read(from, buffer)
		if err != nil || n == 0 || rand.Float64() < line.Loss {
			continue // nothing came for a while, or it is lost
		}
		copies := 1
		if rand.Float64() < line.Duplicate {
			copies = 2
		}
		for range copies {
			frame := append([]byte(nil), buffer[:n]...)
			select {
			case room <- struct{}{}:
			default:
				continue
			}
			wait := line.Delay
			if line.Jitter > 0 {
				wait += time.Duration(rand.Int64N(int64(line.Jitter)))
			}
			late.Add(1)
			time.AfterFunc(wait, func() {
				defer late.Done()
				defer func() { <-room }()
				// What does not fit is lost, as everything may be on such a line.
				_, _ = unix.Write(to, frame)
			})
		}
	}
}
