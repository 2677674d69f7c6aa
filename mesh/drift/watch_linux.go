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

// Watch tells of everything that others change in the network namespace of the calling thread, until ctx ends. It begins with a change of everything:
// what was before is unknown.
func Watch(ctx context.Context, tell func(Change)) error {
	rules, err := subscribe(unix.NETLINK_NETFILTER, onlyOthers(), unix.NFNLGRP_NFTABLES)
	if err != nil {
		return fmt.Errorf("follow nftables: %w", err)
	}
	network, err := subscribe(unix.NETLINK_ROUTE, nil,
		unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE,
		unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF)
	if err != nil {
		return errors.Join(fmt.Errorf("follow rtnetlink: %w", err), rules.Close())
	}
	tell(Change{All: true})
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return watchMounts(ctx, tell) })
	group.Go(func() error {
		<-ctx.Done()
		return errors.Join(rules.Close(), network.Close())
	})
	group.Go(func() error {
		var batch Change // of the transaction that is being told
		return receive(ctx, rules, tell, func(message netlink.Message) {
			if done := batch.addRules(message); done && !batch.empty() {
				tell(batch)
				batch = Change{}
			}
		})
	})
	group.Go(func() error {
		return receive(ctx, network, tell, func(message netlink.Message) {
			if loses(message) {
				tell(Change{Network: true, By: program(message.Header.PID)})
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

// receive hands on what the kernel tells. When that was too much for the socket, anything may have changed.
func receive(ctx context.Context, conn *netlink.Conn, tell func(Change), take func(netlink.Message)) error {
	for {
		messages, err := conn.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS):
			tell(Change{All: true})
		case err != nil:
			return err
		}
		for _, message := range messages {
			take(message)
		}
	}
}

// pidOffset is where the sender is in the header of a message (netlink(7)).
const pidOffset = 12

// onlyOthers drops, in the kernel, what this process has changed itself: a change of ten thousand Services is as many messages.
func onlyOthers() []bpf.RawInstruction {
	own := nft.Own()
	program := []bpf.Instruction{bpf.LoadAbsolute{Off: pidOffset, Size: 4}}
	for i, pid := range own {
		program = append(program, bpf.JumpIf{Cond: bpf.JumpEqual, Val: binary.BigEndian.Uint32(nft.Uint32(pid)), SkipTrue: uint8(len(own) - i)})
	}
	program = append(program, bpf.RetConstant{Val: 1<<32 - 1}, bpf.RetConstant{Val: 0})
	raw, err := bpf.Assemble(program)
	if err != nil { // there are a handful of them
		return nil
	}
	return raw
}

// Attributes of the kernel's nf_tables.h. Whatever a message is about, its first attribute is the name of the table.
const (
	attributeTable   = 1
	attributeProgram = unix.NFTA_GEN_PROC_NAME
	familyBytes      = 4 // nfgenmsg
)

// addRules takes in one message about a transaction of nftables, and reports whether it was the last.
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
		case last && kind == attributeProgram:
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

// flagsOffset is where an interface's flags are in its message (rtnetlink(7), ifinfomsg).
const flagsOffset = 8

// loses reports whether a message may be about something that a peer needs and that is there no more.
func loses(message netlink.Message) bool {
	switch uint16(message.Header.Type) {
	case unix.RTM_DELROUTE, unix.RTM_DELADDR, unix.RTM_DELLINK, unix.RTM_NEWNETCONF:
		return true
	case unix.RTM_NEWROUTE:
		return message.Header.Flags&netlink.Replace != 0
	case unix.RTM_NEWLINK: // of IPv4, the routes of an interface that is switched off go without a word
		return len(message.Data) >= flagsOffset+4 && binary.NativeEndian.Uint32(message.Data[flagsOffset:])&unix.IFF_UP == 0
	}
	return false
}

// program is the name of a process by the number of its netlink socket, which is that of the process unless it has several.
func program(socket uint32) string {
	if socket == 0 || int(socket) == os.Getpid() {
		return ""
	}
	name, err := os.ReadFile("/proc/" + strconv.Itoa(int(socket)) + "/comm")
	if err != nil {
		return "" // it has ended
	}
	return strings.TrimSpace(string(name))
}
