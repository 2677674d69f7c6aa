// Package remote runs shell scripts as root on another host, through the system's ssh. So the user's ssh configuration, agent, jump hosts and
// host key checks apply.
package remote

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Target is a host as the user names it.
type Target struct {
	// User and Port are empty if ssh's configuration decides them.
	User, Host, Port string
}

// hostName matches DNS names and the aliases of ssh's configuration.
var hostName = regexp.MustCompile(`^[\w][\w.+-]*$`)

// ParseTarget reads [ssh://][USER@]HOST[:PORT]. An IPv6 address needs brackets only before a port.
func ParseTarget(text string) (Target, error) {
	var t Target
	t.Host = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(text), "ssh://"), "/")
	at := strings.LastIndex(t.Host, "@") // the users of a directory service are named USER@DOMAIN
	if at >= 0 {
		t.User, t.Host = t.Host[:at], t.Host[at+1:]
	}
	validPort := true
	if host, port, err := net.SplitHostPort(t.Host); err == nil {
		number, err := strconv.ParseUint(port, 10, 16)
		t.Host, t.Port, validPort = host, port, err == nil && number > 0
	} else if strings.HasPrefix(t.Host, "[") && strings.HasSuffix(t.Host, "]") {
		t.Host = t.Host[1 : len(t.Host)-1]
	}
	_, notIP := netip.ParseAddr(t.Host)
	switch {
	case strings.Contains(text, ","):
		return t, fmt.Errorf("%q is not one host: separate hosts with spaces", text)
	case !validPort, notIP != nil && !hostName.MatchString(t.Host), at == 0, strings.HasPrefix(t.User, "-"),
		strings.ContainsFunc(t.User, func(r rune) bool { return r == ':' || r <= ' ' }):
		return t, fmt.Errorf("%q is not [USER@]HOST[:PORT]", text)
	}
	return t, nil
}

// Destination is ssh's argument, [USER@]HOST.
func (t Target) Destination() string {
	if t.User == "" {
		return t.Host
	}
	return t.User + "@" + t.Host
}

// String names the target in messages.
func (t Target) String() string {
	if t.Port == "" {
		return t.Host
	}
	return net.JoinHostPort(t.Host, t.Port)
}

// SSH is the system's ssh client.
type SSH struct {
	// Args precede the options that a Shell needs, such as -i FILE.
	Args []string
	// Notices receives the lines that ssh prints, such as banners and the request to touch a security key.
	Notices func(t Target, line string)
	// Password asks for the sudo password of a host. It is nil without a terminal.
	Password func(t Target, attempt int) (string, error)
}

func (s SSH) command(ctx context.Context, t Target, options ...string) *exec.Cmd {
	args := slices.Concat(s.Args, options)
	if t.Port != "" {
		args = append(args, "-p", t.Port)
	}
	command := exec.CommandContext(ctx, "ssh", append(args, "--", t.Destination())...)
	command.WaitDelay = time.Second // a ControlPersist master inherits the pipes and outlives the command
	return command
}

// Endpoint returns the name or address, and the port, that ssh connects to after it has applied its configuration. The port may be empty.
func (s SSH) Endpoint(ctx context.Context, t Target) (host, port string) {
	out, _ := s.command(ctx, t, "-G").Output() // without a result, the target is taken to be a hostname
	host = t.Host
	for line := range strings.Lines(string(out)) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " "); key {
		case "hostname":
			host = value
		case "port":
			port = value
		}
	}
	return host, port
}
