package firewall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	// lockWait is how many seconds iptables-legacy waits for another process's lock.
	lockWait = "5"
	// toolTimeout covers a reload of firewalld on a slow host.
	toolTimeout = time.Minute
)

// run returns the output of one of the host's tools.
func run(ctx context.Context, stdin, tool string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, toolTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", tool, err, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return string(out), nil
}

var errNoIptables = errors.New("is not installed")

// findIptables returns the binary for one backend. Plain iptables may be of either.
func findIptables(ctx context.Context, of family, legacy bool) (string, error) {
	plain := string(of) + "tables"
	specific := plain + "-nft"
	if legacy {
		specific = plain + "-legacy"
	}
	if _, err := exec.LookPath(specific); err == nil {
		return specific, nil
	}
	if version, err := run(ctx, "", plain, "--version"); err == nil && strings.Contains(version, "nf_tables") != legacy {
		return plain, nil
	}
	return "", fmt.Errorf("%s %w", specific, errNoIptables)
}

// readLegacy runs iptables-legacy only if the kernel has its filter table, because listing a table creates it.
func readLegacy(ctx context.Context) (tables []*table, err error) {
	for _, of := range []family{ipv4, ipv6} {
		names, _ := os.ReadFile("/proc/thread-self/net/" + string(of) + "_tables_names") // missing unless the module is loaded
		if !slices.Contains(strings.Fields(string(names)), "filter") {
			continue
		}
		tool, err := findIptables(ctx, of, true)
		if err != nil {
			continue // a container has loaded the table, and the host has no tool for it
		}
		listing, err := run(ctx, "", tool, "--wait", lockWait, "-S")
		if err != nil {
			return tables, err
		}
		tables = append(tables, parseListing(of, listing))
	}
	return tables, nil
}

// comment matches a rule's comment, which is no condition.
var comment = regexp.MustCompile(` -m comment --comment ("(\\.|[^"\\])*"|\S+)`)

// parseListing reads the output of `iptables -S`, which declares all chains before the first rule.
func parseListing(of family, listing string) *table {
	t := &table{family: of, name: "filter", legacy: true}
	for line := range strings.Lines(listing) {
		words := strings.Fields(comment.ReplaceAllString(line, ""))
		if len(words) < 2 {
			continue
		}
		switch name := words[1]; words[0] {
		case "-P":
			t.chains = append(t.chains, &chain{name: name, hook: hook(name), dropPolicy: slices.Contains(words, "DROP")})
		case "-N":
			t.chains = append(t.chains, &chain{name: name})
		case "-A":
			c := t.chain(name)
			c.rules = append(c.rules, t.parseRule(words[2:]))
		}
	}
	return t
}

func (t *table) parseRule(words []string) (r rule) {
	for i := 0; i+1 < len(words); i++ {
		value := words[i+1]
		switch words[i] {
		case "!":
			i++
		case "-s":
			r.source, _ = netip.ParsePrefix(value) // a mask with holes is no CIDR
		case "-i":
			r.fromPods = value == podLinks+"+"
		case "-j", "-g":
			r.conditional = i > 0
			r.verdict = map[string]verdict{"ACCEPT": accepts, "DROP": drops, "REJECT": drops, "RETURN": returns}[value]
			if t.chain(value).name != "" {
				r.target = value
				r.verdict = map[string]verdict{"-j": jumps, "-g": goesTo}[words[i]]
			}
			return r
		}
	}
	return r
}

// restoreScript is an edit as input for `iptables-restore --noflush`, where declaring a chain creates or empties it.
func restoreScript(t *table, e edit) string {
	lines := []string{"*" + t.name}
	created := slices.Sorted(maps.Keys(e.create))
	removed := slices.DeleteFunc(slices.Clone(e.remove), func(name string) bool { return slices.Contains(created, name) })
	for _, name := range slices.Concat(created, removed) {
		lines = append(lines, ":"+name+" - [0:0]")
	}
	for _, l := range e.unlink {
		lines = append(lines, "-D "+l.from+" -j "+l.to)
	}
	for _, name := range removed {
		lines = append(lines, "-X "+name)
	}
	for _, name := range created {
		for _, x := range e.create[name] {
			lines = append(lines, "-A "+name+x.iptables()+" -j ACCEPT")
		}
	}
	for _, l := range e.link {
		lines = append(lines, "-I "+l.from+" -j "+l.to)
	}
	return strings.Join(lines, "\n") + "\nCOMMIT\n"
}

func (x exception) iptables() (matches string) {
	if x.fromPods {
		matches += " -i " + podLinks + "+"
	}
	if x.toPods {
		matches += " -o " + podLinks + "+"
	}
	if x.destination.IsValid() {
		matches += " -d " + x.destination.String()
	}
	if x.protocol != "" {
		matches += " -p " + x.protocol
	}
	if x.firstPort != 0 {
		matches += fmt.Sprintf(" --dport %d:%d", x.firstPort, x.lastPort)
	}
	if x.established {
		matches += " -m conntrack --ctstate ESTABLISHED,RELATED"
	}
	if x.translated {
		matches += " -m conntrack --ctstate DNAT"
	}
	return matches
}
