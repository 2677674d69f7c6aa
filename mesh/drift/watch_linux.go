package drift

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal/mesh/nft"
)

// Watch reports what other processes change in the network namespace of the calling thread, until ctx is cancelled. Its first report has
// Change.All, because earlier changes are unknown.
func Watch(ctx context.Context, notify func(Change)) error {
	rules, err := subscribe(unix.NETLINK_NETFILTER, ownChangesFilter(), unix.NFNLGRP_NFTABLES)
	if err != nil {
		return fmt.Errorf("follow nftables: %w", err)
	}
	network, err := subscribe(unix.NETLINK_ROUTE, nil,
		unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE,
		unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF)
	if err != nil {
		return errors.Join(fmt.Errorf("follow rtnetlink: %w", err), rules.Close())
	}
	notify(Change{All: true})
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return watchMounts(ctx, notify) })
	group.Go(func() error {
		<-ctx.Done()
		return errors.Join(rules.Close(), network.Close())
	})
	group.Go(func() error {
		var batch Change // the transaction that is being received
		return receive(ctx, rules, notify, func(message netlink.Message) {
			if done := batch.addRules(message); done && !batch.empty() {
				notify(batch)
				batch = Change{}
			}
		})
	})
	group.Go(func() error {
		return receive(ctx, network, notify, func(message netlink.Message) {
			if mayRemove(message) {
				notify(Change{Network: true, By: processName(message.Header.PID)})
			}
		})
	})
	return group.Wait()
}

func subscribe(family int, filter []bpf.RawInstruction, groups ...uint32) (*netlink.Conn, error) {
	conn, err := netlink.Dial(family, nil)
	if err != nil {
		return nil, err
	}
	if filter != nil {
		err = conn.SetBPF(filter)
	}
	for _, group := range groups {
		err = errors.Join(err, conn.JoinGroup(group))
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// receive passes each netlink message to handle. If the socket has overflowed, it reports that anything may have changed.
func receive(ctx context.Context, conn *netlink.Conn, notify func(Change), handle func(netlink.Message)) error {
	for {
		messages, err := conn.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS):
			notify(Change{All: true})
		case err != nil:
			return err
		}
		for _, message := range messages {
			handle(message)
		}
	}
}

// pidOffset is the offset of the sender's port ID in a message header (netlink(7)).
const pidOffset = 12

// ownChangesFilter returns a socket filter that drops this process's own changes, because a change of 10,000 Services is as many messages.
func ownChangesFilter() []bpf.RawInstruction {
	own := nft.Own()
	program := []bpf.Instruction{bpf.LoadAbsolute{Off: pidOffset, Size: 4}}
	for i, pid := range own {
		program = append(program, bpf.JumpIf{Cond: bpf.JumpEqual, Val: binary.BigEndian.Uint32(nft.Uint32(pid)), SkipTrue: uint8(len(own) - i)})
	}
	program = append(program, bpf.RetConstant{Val: 1<<32 - 1}, bpf.RetConstant{Val: 0})
	raw, err := bpf.Assemble(program)
	if err != nil { // cannot happen: the process has only a few sockets
		return nil
	}
	return raw
}

// Attributes from the kernel's nf_tables.h. In every message about an object, the first attribute is the name of its table.
const (
	attributeTable   = 1
	attributeProcess = unix.NFTA_GEN_PROC_NAME
	familyBytes      = 4 // nfgenmsg
)

// addRules adds one message of an nftables transaction to the change, and reports whether it was the last.
func (c *Change) addRules(message netlink.Message) (done bool) {
	if len(message.Data) < familyBytes || nft.IsOwn(message.Header.PID) {
		return false
	}
	operation := uint16(message.Header.Type) & 0xff
	last := operation == unix.NFT_MSG_NEWGEN
	attributes, err := netlink.NewAttributeDecoder(message.Data[familyBytes:])
	if err != nil {
		c.All = true
		return last
	}
	for attributes.Next() {
		switch kind := attributes.Type(); {
		case last && kind == attributeProcess:
			c.By = attributes.String()
		case !last && kind == attributeTable:
			if name := attributes.String(); strings.HasPrefix(name, nft.TablePrefix) {
				if c.Tables == nil {
					c.Tables = map[Table]struct{}{}
				}
				c.Tables[Table{name, message.Data[0] == unix.NFPROTO_IPV6}] = struct{}{}
			} else if operation != unix.NFT_MSG_NEWSETELEM && operation != unix.NFT_MSG_DELSETELEM { // ban lists change all the time
				c.Firewall = true
			}
		}
	}
	return last
}

// flagsOffset is the offset of an interface's flags in its message (rtnetlink(7), ifinfomsg).
const flagsOffset = 8

// mayRemove reports whether a message may mean that something that a peer needs was removed.
func mayRemove(message netlink.Message) bool {
	switch uint16(message.Header.Type) {
	case unix.RTM_DELROUTE, unix.RTM_DELADDR, unix.RTM_DELLINK, unix.RTM_NEWNETCONF:
		return true
	case unix.RTM_NEWROUTE:
		return message.Header.Flags&netlink.Replace != 0
	case unix.RTM_NEWLINK: // when an interface goes down, its IPv4 routes are deleted without a notification
		return len(message.Data) >= flagsOffset+4 && binary.NativeEndian.Uint32(message.Data[flagsOffset:])&unix.IFF_UP == 0
	}
	return false
}

// processName returns the name of the process that owns a netlink port ID. The ID of a process's first socket is its PID.
func processName(portID uint32) string {
	if portID == 0 || int(portID) == os.Getpid() {
		return ""
	}
	name, err := os.ReadFile("/proc/" + strconv.Itoa(int(portID)) + "/comm")
	if err != nil {
		return "" // the process has exited
	}
	return strings.TrimSpace(string(name))
}
