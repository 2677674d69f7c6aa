package node

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
)

// firstEphemeralPort is the kernel's default. An unconnected UDP socket above it is usually a client's, such as that of a DNS query.
const firstEphemeralPort = 32768

// serves reports whether the container of a process listens on a TCP or UDP port that other pods can reach. On the host's network, only the
// sockets of its own processes count.
func serves(pid int, hostNetwork bool) bool {
	proc := fmt.Sprint("/proc/", pid)
	return servesAt(proc, hostNetwork, proc+"/root/proc/[0-9]*")
}

// servesAt is serves for a process's directory in /proc. processes is the pattern of its container's directories.
func servesAt(proc string, hostNetwork bool, processes string) bool {
	var own map[string]bool
	if hostNetwork {
		own = openFiles(processes)
	}
	return slices.ContainsFunc([]string{"tcp", "udp"}, func(protocol string) (found bool) {
		_ = scanSockets(proc, protocol, func(at netip.AddrPort, inode string) { // a container that has exited has none
			reachable := !at.Addr().IsLoopback() && (protocol == "tcp" || at.Port() < firstEphemeralPort)
			found = found || reachable && (!hostNetwork || own["socket:["+inode+"]"])
		})
		return found
	})
}

// openFiles returns the targets of the processes' file descriptors.
func openFiles(processes string) map[string]bool {
	targets := map[string]bool{}
	descriptors, _ := filepath.Glob(processes + "/fd/*") // the pattern is valid
	for _, descriptor := range descriptors {
		if target, err := os.Readlink(descriptor); err == nil { // it may be closed by now
			targets[target] = true
		}
	}
	return targets
}
