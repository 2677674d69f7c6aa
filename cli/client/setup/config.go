package setup

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"go.yaml.in/yaml/v3"

	"shoal/cli/client/setup/remote"
	"shoal/internal/textfile"
)

// temporary ends the lines that are in a host's configuration file only until its peer has joined. While they are there, the setup of that
// host is unfinished. They must not stay: a peer refuses to resume if a configured address belongs to another cluster by then.
const temporary = "# until peer setup has finished"

// config is a host's /etc/shoal/peer.yaml. The user's text is kept as it is.
type config struct {
	// text is without the temporary lines. unfinished says that there were some.
	text               string
	exists, unfinished bool

	name, advertise, dataDir string
	// joins says that the user has configured a cluster to join.
	joins bool
	// hasPodCIDR and hasServiceCIDR say that the file sets these CIDRs.
	hasPodCIDR, hasServiceCIDR bool
	hasPublicAddress           bool
}

func readConfig(ctx context.Context, shell *remote.Shell) (config, error) {
	out, err := shell.Run(ctx, "if [ -e "+configPath+" ]; then echo; cat "+configPath+"; fi")
	if err != nil {
		return config{}, err
	}
	content, exists := strings.CutPrefix(out, "\n")
	c, err := parseConfig([]byte(content))
	if err != nil {
		return c, fmt.Errorf("/etc/shoal/peer.yaml: %w", err)
	}
	c.exists = exists
	return c, nil
}

func parseConfig(content []byte) (config, error) {
	text, err := textfile.Decode(content)
	if err != nil {
		return config{}, err
	}
	c := config{dataDir: "/var/lib/shoal"}
	for line := range strings.Lines(text) {
		if strings.HasSuffix(strings.TrimSpace(line), temporary) {
			c.unfinished = true
		} else {
			c.text += strings.TrimSuffix(line, "\n") + "\n"
		}
	}
	var keys, appended map[string]yaml.Node
	if err := yaml.Unmarshal([]byte(c.text), &keys); err != nil {
		return c, err
	}
	if err := yaml.Unmarshal([]byte(c.text+"appended: key\n"), &appended); err != nil || len(appended) != len(keys)+1 {
		return c, errors.New("no key can be appended: write one KEY: VALUE per line, without indentation, braces or a second document")
	}
	for key, value := range keys {
		switch strings.ToLower(key) {
		case "name":
			c.name = value.Value
		case "advertise":
			c.advertise = value.Value
		case "data-dir":
			c.dataDir = path.Join("/", value.Value) // systemd starts the peer in /
		case "cluster-cidr":
			c.hasPodCIDR = true
		case "service-cidr":
			c.hasServiceCIDR = true
		case "public-address":
			c.hasPublicAddress = true
		case "peer", "token", "token-file":
			c.joins = true
		}
	}
	return c, nil
}

// advertising is the user's text with an address to advertise, unless that is empty.
func (c config) advertising(address string) string {
	if address == "" {
		return c.text
	}
	return c.text + fmt.Sprintf("advertise: %q\n", address)
}

// starting is the file with which the peer first starts. seed is the address to join, or empty to create the cluster.
func (c config) starting(advertise, seed string) string {
	text := c.advertising(advertise)
	if seed == "" {
		return text + temporary + "\n"
	}
	return text + fmt.Sprintf("peer: [%q] %s\ntoken-file: %s %[2]s\n", seed, temporary, tokenFile)
}

// write replaces a file of a host atomically and durably. file is a shell word.
func (h *host) write(ctx context.Context, file, content string) error {
	script := fmt.Sprintf(`umask 077; cat >%[1]s.partial; [ "$(wc -c <%[1]s.partial)" -eq %[2]d ]; sync %[1]s.partial; mv %[1]s.partial %[1]s`,
		file, len(content))
	_, err := h.shell.Feed(ctx, script, strings.NewReader(content), int64(len(content)))
	return err
}
