// Package probing reads the failure of a probe: on which sockets the pod listened, and whether the probe can ever succeed. It also
// says when a Compose health check is due.
//
// The node writes the sockets into the probe's event. The diagnosis and the release controller read them, so the package is pure.
package probing

import (
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Listens precedes the pod's listening TCP sockets at the end of a failure.
const Listens = "the pod listens on "

const maxSockets = 16

// DescribeSockets is the end of a failure, which [Sockets] reads.
func DescribeSockets(sockets []netip.AddrPort) string {
	var texts []string
	for _, socket := range sockets[:min(len(sockets), maxSockets)] {
		texts = append(texts, socket.String())
	}
	if len(sockets) > maxSockets {
		texts = append(texts, "others")
	}
	return Listens + strings.Join(texts, ", ")
}

// Sockets returns the sockets that a failure names. It returns none if the list is incomplete.
func Sockets(failure string) (sockets []netip.AddrPort) {
	at := strings.LastIndex(failure, Listens)
	if at < 0 {
		return nil
	}
	for text := range strings.SplitSeq(failure[at+len(Listens):], ", ") {
		socket, err := netip.ParseAddrPort(text)
		if err != nil {
			return nil
		}
		sockets = append(sockets, socket)
	}
	return sockets
}

// Command returns the command of the probes that decide whether a container is ready, or nil if they run none.
func Command(c *corev1.Container, started bool) []string {
	probe := c.ReadinessProbe
	if c.StartupProbe != nil && !started {
		probe = c.StartupProbe
	}
	if probe == nil || probe.Exec == nil {
		return nil
	}
	return probe.Exec.Command
}

// notFound matches the messages of the container runtime and of the common shells.
var notFound = regexp.MustCompile(
	`exec: \\?"([^"\\]+)\\?": (?:executable file not found|stat \S+ no such file)|(?:sh|line \d+|: \d+): ([^\s:]+): (?:command )?not found`)

// MissingProgram returns the executable that a failure reports as missing, or "".
func MissingProgram(failure string) string {
	m := notFound.FindStringSubmatch(failure)
	if m == nil {
		return ""
	}
	return m[1] + m[2]
}

// Hopeless reports whether the probe that has failed can never succeed, because it needs an executable that the image lacks. A container
// may install it while it starts. So its server must listen already, and neither its command nor a volume may be the executable's source.
func Hopeless(c *corev1.Container, command []string, failure string) bool {
	program := MissingProgram(failure)
	if program == "" || !needs(command, program) || strings.Contains(program, "/") && !path.IsAbs(program) {
		return false
	}
	if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return strings.HasPrefix(program, path.Clean(m.MountPath)+"/") }) {
		return false
	}
	line := strings.Join(slices.Concat(c.Command, c.Args), " ")
	words := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\n;&|/\"'", r) })
	installs := slices.ContainsFunc(words, func(word string) bool { return word == path.Base(program) || slices.Contains(installers, word) })
	return !installs && slices.ContainsFunc(Sockets(failure), func(s netip.AddrPort) bool { return !s.Addr().IsLoopback() })
}

// installers are words of a command that installs packages, whose executables may have other names.
var installers = []string{"install", "apk"}

// givesUp is the usual end of a health check. redirection is one of a file descriptor to another.
var (
	givesUp     = regexp.MustCompile(`\|\|\s*(exit [1-9]\d*|false)\s*$`)
	redirection = regexp.MustCompile(`>&\d|&>|&&`)
)

// needs reports whether a command fails without an executable. A script with an alternative, as in "curl … || wget …", does
// not.
func needs(command []string, program string) bool {
	if len(command) > 0 && command[0] == program {
		return true
	}
	if len(command) != 3 || command[1] != "-c" {
		return false
	}
	script := redirection.ReplaceAllString(givesUp.ReplaceAllString(strings.TrimSpace(command[2]), ""), " ")
	first, _, _ := strings.Cut(script, " ")
	return first == program && !strings.Contains(script, "||") && !strings.ContainsAny(script, ";&\n")
}

// localAddress matches an address of the container itself, as in a URL or in the arguments of nc.
var localAddress = regexp.MustCompile(`(?:(https?)://|[\s"'=@])(localhost|127\.0\.0\.1|0\.0\.0\.0|\[::1\])(?:[: ](\d+)\b|/|["']|\s*$|\s+[|&>-])`)

// Target returns the local host and port to which a command connects. port is 0 if the command does not say.
func Target(command []string) (host string, port uint16) {
	all := localAddress.FindAllStringSubmatch(strings.Join(command, " "), -1)
	if len(all) != 1 {
		return "", 0
	}
	m := all[0]
	if m[3] == "" {
		return m[2], map[string]uint16{"http": 80, "https": 443}[m[1]]
	}
	number, err := strconv.ParseUint(m[3], 10, 16)
	if err != nil {
		return "", 0
	}
	return m[2], uint16(number)
}
