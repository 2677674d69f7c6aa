package e2e

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
)

// tools are the programs under test and those that test them.
var tools struct {
	peer    string // the peer, with its runtime inside
	kubectl string // unmodified, of the version whose API we serve
	image   string // tarball of testImage
	// operator uses the API from a pod; it is too large for the image, and its directory is mounted instead.
	operator string
}

// testedVersion is the version that hack/test/build-peer.sh gives the peer under test. Tests replace it in the binary to get another version.
const testedVersion = "e2e-version-under-test"

// noDocker is a DOCKER_HOST that keeps `peer up` from searching this machine's Docker volumes.
const noDocker = "unix:///nonexistent"

// TestMain builds the programs, and proves at the end that the host's own network is as it was.
func TestMain(m *testing.M) {
	status, err := testMain(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

func testMain(m *testing.M) (int, error) {
	if os.Geteuid() != 0 {
		return 1, fmt.Errorf("these tests make network namespaces and containers: run them as root")
	}
	// Three cluster tests saturate two cores; more only slow each other down.
	if err := flag.Set("test.parallel", strconv.Itoa(max(3, 3*runtime.NumCPU()/2))); err != nil {
		return 1, err
	}
	if err := os.Setenv("DOCKER_HOST", noDocker); err != nil {
		return 1, err
	}
	dir, err := os.MkdirTemp("", "shoal-e2e-")
	if err != nil {
		return 1, err
	}
	defer os.RemoveAll(dir)
	flag.Parse()
	if err := prepareTools(dir); err != nil {
		return 1, err
	}
	for _, commit := range builtReleases[*buildReleases] {
		if _, err := cached("tools/released-peer.sh", commit); err != nil {
			return 1, err
		}
	}
	before, err := hostNetwork()
	if err != nil {
		return 1, err
	}
	status := m.Run()
	after, err := hostNetwork()
	if err != nil {
		return 1, err
	}
	if before != after {
		return 1, fmt.Errorf("the host's own network was changed.\nBefore:\n%s\nAfter:\n%s", before, after)
	}
	return status, nil
}

// hostNetwork is the host's network as text: addresses, routes and rules.
func hostNetwork() (string, error) {
	var text strings.Builder
	for _, command := range [][]string{
		{"ip", "-o", "addr", "show"}, {"ip", "route", "show", "table", "all"}, {"ip", "rule"}, {"nft", "-s", "list", "ruleset"},
	} {
		out, err := exec.Command(command[0], command[1:]...).Output()
		if err != nil {
			return "", fmt.Errorf("%s: %w", strings.Join(command, " "), err)
		}
		for line := range strings.Lines(string(out)) {
			// The remaining life of a leased address is not configuration.
			if !strings.Contains(line, "valid_lft") {
				text.WriteString(line)
				continue
			}
			address, _, _ := strings.Cut(line, "valid_lft")
			text.WriteString(address + "\n")
		}
	}
	return text.String(), nil
}

var built = flag.Bool("built", false, "use the binaries in .tools/e2e as they are")

// prepareTools sets tools, and writes the test image into dir.
func prepareTools(dir string) error {
	root, err := filepath.Abs("..")
	if err != nil {
		return err
	}
	// The binaries stay there, so that nothing is linked again when nothing has changed.
	kept := filepath.Join(root, ".tools", "e2e")
	tools.peer = filepath.Join(kept, "peer")
	tools.kubectl = filepath.Join(kept, "kubectl")
	tools.operator = filepath.Join(kept, "operator", "operator")
	tools.image = filepath.Join(dir, "image.tar")
	if !*built {
		if err := buildTools(root, kept); err != nil {
			return err
		}
	}
	return writeTestImage(tools.image, filepath.Join(kept, "e2e"))
}

func buildTools(root, kept string) error {
	if err := run(root, "bash", "hack/test/build-peer.sh"); err != nil {
		return err
	}
	for _, build := range [][]string{
		{kept, "k8s.io/kubernetes/cmd/kubectl", "./e2e/testdata/e2e"},
		{filepath.Dir(tools.operator), "./e2e/testdata/operator"},
	} {
		if err := os.MkdirAll(build[0], 0o755); err != nil {
			return err
		}
		const script = `. hack/flags.sh && CGO_ENABLED=0 compiling go build -ldflags "-s -w" -o "$@"`
		if err := run(root, "bash", append([]string{"-c", script, "build"}, build...)...); err != nil {
			return err
		}
	}
	return nil
}

// cached runs a script of hack that fills an entry of the tools' cache, and returns the entry's path.
func cached(script string, args ...string) (string, error) {
	var stderr bytes.Buffer
	command := exec.Command("bash", append([]string{"../hack/" + script}, args...)...)
	command.Stderr = &stderr
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("hack/%s: %w\n%s", script, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// run runs a program, and returns its output in the error if it fails.
func run(dir, program string, args ...string) error {
	command := exec.Command(program, args...)
	command.Dir = dir
	var out bytes.Buffer
	command.Stdout, command.Stderr = &out, &out
	if err := command.Run(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, &out)
	}
	return nil
}
