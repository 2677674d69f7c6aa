package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"
)

// wanting are groups of upstream's specs that want what the kernel, or the rights, of an ordinary sandbox lack.
var wanting = []struct {
	what, focus string
	peers       int
}{
	{"SCTP", `SCTP`, 2},
	{"resources of whole pods (cgroup v2)", `Pod Level Resources`, 1},
	{"pods that are restarted with guaranteed resources (`CAP_SYS_RESOURCE`)", `InPlace Resize.*guaranteed qos - 1 container.*(cpu|mem) restart`, 1},
}

// suite packs what cli/conformance needs on a host: hack/suite.sh has built it.
func (m *machines) suite(ctx context.Context) error {
	if err := m.script(ctx, "hack/suite.sh"); err != nil {
		return err
	}
	source, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes").Output()
	if err != nil {
		return fmt.Errorf("finding the suite's source: %w", err)
	}
	pack := exec.CommandContext(ctx, "tar", "--create", "--file", m.file("packages/suite.tar"), "--exclude=out", "--exclude=*.mod", "--exclude=*.sum",
		"--transform", "s,^test/,source/test/,;s,^cluster/,source/cluster/,",
		"--directory", ".tools/conformance", ".", "--directory", filepath.Join("../..", "bin"), "peer",
		"--directory", strings.TrimSpace(string(source)),
		"test/images/agnhost/porter", "test/images/nautilus", "test/images/kitten", "cluster/addons/volumesnapshots")
	if out, err := pack.CombinedOutput(); err != nil {
		return fmt.Errorf("packing the suite: %w: %s", err, out)
	}
	return nil
}

// passed is the last line of cli/conformance, if there were any specs.
var passed = regexp.MustCompile(`(?m)^\d+ of ([1-9]\d*) specs passed$`)

// specs runs upstream's in a lab on the first host whose processor is this machine's.
func (m *machines) specs(ctx context.Context) error {
	var on *host
	for _, h := range m.hosts {
		if h.arch == runtime.GOARCH {
			on = h
			break
		}
	}
	if on == nil {
		return fmt.Errorf("none of the hosts is of %s, for which the suite is built", runtime.GOARCH)
	}
	if _, err := on.run(ctx, "mkdir -p /var/tmp/suite && curl -fsS http://"+gateway+"/suite.tar | tar -x -C /var/tmp/suite"); err != nil {
		return err
	}
	var failed []error
	for i, group := range wanting {
		begun := time.Now()
		// Debian 13 has /tmp in memory.
		said, err := on.runFor(ctx, time.Hour, fmt.Sprintf("cd /var/tmp/suite && TMPDIR=/var/tmp PATH=$PWD/handlers:$PATH ./conformance "+
			"--binary peer --tools . --source source --out out/%d --peers %d --processes 3 --label '' --focus '%s'", i, group.peers, group.focus))
		count := passed.FindStringSubmatch(said)
		switch {
		case err != nil:
			fmt.Fprintf(m.out, "    specs of %s: %v\n", group.what, err)
			failed = append(failed, fmt.Errorf("not all specs of %s have passed", group.what))
		case count == nil:
			failed = append(failed, fmt.Errorf("no spec is of %s: %s", group.what, said))
		default:
			m.note("specs of "+group.what, fmt.Sprintf("all %s passed, in %s", count[1], seconds(on.theirs(time.Since(begun)))))
		}
	}
	return errors.Join(failed...)
}
