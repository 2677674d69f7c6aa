package cli

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal/cli/client/stdio"
	"shoal/internal/diskspace"
)

// invoke runs one command line and returns what it printed.
func invoke(t *testing.T, parts Parts, args ...string) (string, error) {
	t.Helper()
	var out, complaints bytes.Buffer
	err := run(t.Context(), args, parts, stdio.Streams{In: strings.NewReader(""), Out: &out, Err: &complaints})
	return out.String() + complaints.String(), err
}

// joinWith parses a join and returns the flags the peer would get.
func joinWith(t *testing.T, args ...string) (Join, error) {
	t.Helper()
	var got Join
	_, err := invoke(t, Parts{Join: func(_ context.Context, flags Join) error {
		got = flags
		return nil
	}}, append([]string{"join"}, args...)...)
	return got, err
}

func TestJoinFlagsReachThePeer(t *testing.T) {
	t.Setenv("SHOAL_DATA_DIR", "/from/environment")
	got, err := joinWith(t, "10.0.0.1", "node-b:7000", "--token", "t", "--name", "n", "--advertise", "10.0.0.9",
		"--listen", "10.0.0.9:7444", "--cluster-cidr", "10.1.0.0/16", "--service-cidr", "10.2.0.0/16",
		"--containerd", "/run/containerd.sock", "--zone", "z", "--label", "a=1", "--label", "b=2", "--cgroup-parent", "lab/p1",
		"--watch-history-bytes", "64MiB", "--watch-history-age", "1h",
		"--image-gc-high-threshold", "70", "--image-gc-low-threshold", "60", "--voters", "5",
		"--registries", "/a:/b",
		"--shutdown-grace-period", "2m", "--shutdown-grace-period-critical-pods", "30s")
	if err != nil {
		t.Fatal(err)
	}
	if got.DataDir != "/from/environment" || strings.Join(got.Addresses, " ") != "10.0.0.1 node-b:7000" || got.Token != "t" ||
		got.Name != "n" || got.Advertise != "10.0.0.9" || got.Listen != (listenAddress{"10.0.0.9", 7444}) ||
		got.ClusterCIDR != "10.1.0.0/16" || got.ServiceCIDR != "10.2.0.0/16" || got.Containerd != "/run/containerd.sock" ||
		got.Zone != "z" || got.Label["a"] != "1" || got.Label["b"] != "2" || got.CgroupParent != "lab/p1" ||
		got.HistoryBytes != 64<<20 || got.HistoryAge != time.Hour || got.Voters != 5 ||
		got.ImageThresholds() != (diskspace.ImageThresholds{High: 70, Low: 60}) ||
		strings.Join(got.Registries, " ") != "/a /b" || got.Shutdown != 2*time.Minute || got.Critical != 30*time.Second {
		t.Errorf("flags were lost: %+v", got)
	}
}

// TestTokensComeFromFiles reads token files as editors save them, from every source of a flag.
func TestTokensComeFromFiles(t *testing.T) {
	const token = "abcdef.0123456789abcdef.abcdefghijklmnopqrstuvwxyz234567"
	folder := t.TempDir()
	file := filepath.Join(folder, "token")
	for _, text := range []string{token, token + "\n", "\xEF\xBB\xBF" + token + "\r\n", "\n " + token + " \n\n"} {
		write(t, file, text)
		if got, err := joinWith(t, "10.0.0.1", "--token-file", file); err != nil || got.Token != token {
			t.Errorf("%q: %q, %v", text, got.Token, err)
		}
	}
	config := filepath.Join(folder, "peer.yaml")
	write(t, config, "token-file: "+file+"\n")
	if got, err := joinWith(t, "--config", config); err != nil || got.Token != token {
		t.Errorf("named in a configuration file: %q, %v", got.Token, err)
	}
	t.Setenv("SHOAL_TOKEN_FILE", file)
	if got, err := joinWith(t, "10.0.0.1"); err != nil || got.Token != token {
		t.Errorf("named in the environment: %q, %v", got.Token, err)
	}
	if got, err := joinWith(t, "10.0.0.1", "--token", "given"); err != nil || got.Token != "given" {
		t.Errorf("beside a token: %q, %v", got.Token, err)
	}
	for text, want := range map[string]string{"": "is empty", strings.Repeat("x", 5000): "more than a token", "a\x00b": "is not UTF-8 text"} {
		write(t, file, text)
		if _, err := joinWith(t, "10.0.0.1"); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), file) {
			t.Errorf("%.10q: %v, want %q", text, err, want)
		}
	}
	if _, err := joinWith(t, "10.0.0.1", "--token-file", file+"s"); err == nil || !strings.Contains(err.Error(), file+"s") {
		t.Errorf("a file that is not there: %v", err)
	}
}

func TestJoinNeedsNoFlag(t *testing.T) {
	t.Setenv("SHOAL_DATA_DIR", "")
	os.Unsetenv("SHOAL_DATA_DIR")
	got, err := joinWith(t)
	if err != nil {
		t.Fatal(err)
	}
	if got.DataDir != "/var/lib/shoal" || got.Listen.Port != 7443 || got.LogLevel != "info" || len(got.Addresses) != 0 || got.Version == "" ||
		got.HistoryBytes != 32<<20 || got.HistoryAge != 10*time.Minute || got.ImageThresholds().Explicit() ||
		len(got.Registries) != 4 || strings.Join(got.Registries, ":") != defaultRegistries {
		t.Errorf("defaults: %+v", got)
	}
}

func TestJoinRefusesUselessHistories(t *testing.T) {
	for _, args := range [][]string{
		{"--watch-history-bytes", "3MiB"}, {"--watch-history-bytes", "-1"}, {"--watch-history-bytes", "many"},
		{"--watch-history-bytes", "9999999999GiB"},
		{"--watch-history-age", "30s"}, {"--watch-history-age", "long"},
	} {
		if _, err := joinWith(t, args...); err == nil || !strings.Contains(err.Error(), "history") {
			t.Errorf("%v: %v", args, err)
		}
	}
}

func TestJoinCompletesImageThresholds(t *testing.T) {
	for flag, want := range map[string]diskspace.ImageThresholds{
		"--image-gc-high-threshold=85": {High: 85, Low: 80}, "--image-gc-low-threshold=0": {High: 85},
	} {
		if got, err := joinWith(t, flag); err != nil || got.ImageThresholds() != want {
			t.Errorf("%s: %+v, %v", flag, got.ImageThresholds(), err)
		}
	}
}

func TestJoinRefusesSenselessImageThresholds(t *testing.T) {
	for _, args := range [][]string{
		{"--image-gc-high-threshold", "80"}, {"--image-gc-high-threshold", "101"}, {"--image-gc-low-threshold", "-1"},
		{"--image-gc-low-threshold", "90"}, {"--image-gc-high-threshold", "0", "--image-gc-low-threshold", "0"},
	} {
		if _, err := joinWith(t, args...); err == nil || !strings.Contains(err.Error(), "image-gc") {
			t.Errorf("%v: %v", args, err)
		}
	}
}

func TestJoinRefusesASenselessShutdown(t *testing.T) {
	for _, args := range [][]string{
		{"--shutdown-grace-period", "5s"}, {"--shutdown-grace-period-critical-pods", "31s"}, {"--shutdown-grace-period-critical-pods", "-1s"},
		{"--shutdown-grace-period", "-1s"},
	} {
		if _, err := joinWith(t, args...); err == nil || !strings.Contains(err.Error(), "shutdown-grace-period") {
			t.Errorf("%v: %v", args, err)
		}
	}
	if got, err := joinWith(t, "--shutdown-grace-period", "0"); err != nil || got.Shutdown != 0 {
		t.Errorf("off: %v %v", got.Shutdown, err)
	}
}

func TestConfigurationFile(t *testing.T) {
	const inYAML = `
# a comment
name: web-1
peer: [10.0.0.1, "10.0.0.2:7000"]
listen: 7000
label:
  disk: ssd
data-dir: /srv/shoal
`
	const inTOML = `
name = "web-1"
peer = ["10.0.0.1", "10.0.0.2:7000"]
listen = 7000
data-dir = "/srv/shoal"
[label]
disk = "ssd"
`
	for name, text := range map[string]string{
		"peer.yaml": inYAML, "peer.toml": inTOML,
		"Windows.yaml": "\xEF\xBB\xBF" + strings.ReplaceAll(inYAML, "\n", "\r\n"),
		"Windows.TOML": "\xEF\xBB\xBF" + strings.ReplaceAll(inTOML, "\n", "\r\n"),
		"capitals.yml": strings.Replace(inYAML, "name:", "Name:", 1),
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), name)
			write(t, path, text)
			got, err := joinWith(t, "--config", path, "--name", "from-the-command-line")
			if err != nil {
				t.Fatal(err)
			}
			if got.Name != "from-the-command-line" || strings.Join(got.Addresses, " ") != "10.0.0.1 10.0.0.2:7000" ||
				got.Listen.Port != 7000 || got.Label["disk"] != "ssd" || got.DataDir != "/srv/shoal" {
				t.Errorf("got %+v", got)
			}
		})
	}
}

func TestExampleConfiguration(t *testing.T) {
	t.Setenv("SHOAL_DATA_DIR", "/elsewhere")
	got, err := joinWith(t, "--config", "../examples/peer.yaml")
	if err != nil || got.DataDir != "/var/lib/shoal" || got.Listen.Port != 7443 {
		t.Errorf("%v: %+v", err, got)
	}
	text, err := os.ReadFile("../examples/peer.yaml")
	if err != nil {
		t.Fatal(err)
	}
	// The commented-out example settings must be valid too.
	proposals := regexp.MustCompile(`(?m)^# ((  )?[a-z-]+:.*)$`).ReplaceAllString(string(text), "$1")
	path := filepath.Join(t.TempDir(), "peer.yaml")
	write(t, path, proposals)
	got, err = joinWith(t, "--config", path)
	if err != nil || got.Name != "web-1" || len(got.Addresses) != 2 || got.Zone != "rack-a" || got.Label["disk"] != "ssd" || got.Token == "" {
		t.Errorf("%v: %+v", err, got)
	}
}

func TestConfigurationFileErrorsNameTheLine(t *testing.T) {
	for _, c := range []struct{ name, file, text, want string }{
		{"unknown key", "c.yaml", "name: a\nnmae: b\n", "line 2: there is no flag --nmae"},
		{"unknown key in TOML", "c.toml", "name = 'a'\n\nnmae = 'b'\n", "line 3: there is no flag --nmae"},
		{"unknown table in TOML", "c.toml", "name = 'a'\n[server]\nport = 1\n", "line 2: there is no flag --server"},
		{"not YAML", "c.yaml", "name: [\n", "line"},
		{"not TOML", "c.toml", "name = \n", "line 1"},
		{"a list", "c.yaml", "- name\n", "line 1: expected flag names with values"},
		{"nested too deep", "c.yaml", "name: a\nlabel: {a: {b: c}}\n", "line 2: label must be"},
		{"empty value", "c.yaml", "name:\n", "line 1: name has no value"},
		{"twice", "c.yaml", "name: a\nname: b\n", "line 2: name is given twice"},
		{"a file in a file", "c.yaml", "config: other.yaml\n", "line 1: there is no flag --config"},
		{"bad value", "c.yaml", "listen: 99999\n", "is not PORT or IP:PORT"},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), c.file)
			write(t, path, c.text)
			_, err := joinWith(t, "--config", path)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error %v does not say %q", err, c.want)
			}
			if err != nil && strings.Contains(err.Error(), "\n") {
				t.Errorf("more than one line: %q", err)
			}
		})
	}
	if _, err := joinWith(t, "--config", "/nowhere/peer.yaml"); err == nil || !strings.Contains(err.Error(), "/nowhere/peer.yaml") {
		t.Errorf("a missing file is not named: %v", err)
	}
}

func TestUsageErrorsPointToTheHelp(t *testing.T) {
	for _, c := range []struct{ line, want string }{
		{"join --tokn x", "peer join --help"},
		{"join --listen x", "not PORT or IP:PORT"},
		{"flyaway", "peer --help"},
		{"token create extra", "peer token create --help"},
	} {
		_, err := invoke(t, Parts{}, strings.Fields(c.line)...)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("peer %s: %v, want %q", c.line, err, c.want)
		}
	}
}

func TestHelpAndVersion(t *testing.T) {
	for line, want := range map[string]string{
		"--help":        "join",
		"join --help":   "--cluster-cidr",
		"version":       "shoal dev (version 0.8, Kubernetes ",
		"status --help": "--output",
	} {
		out, err := invoke(t, Parts{}, strings.Fields(line)...)
		if err != nil || !strings.Contains(out, want) {
			t.Errorf("peer %s: error %v, output %q", line, err, out)
		}
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
