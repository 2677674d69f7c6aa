package harness

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// stub adds shell scripts to a checkout, whose directory comes first in PATH.
func stub(t *testing.T, dir string, scripts map[string]string) {
	t.Helper()
	for name, text := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/bash\n"+text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

func TestParallelismFollowsTheMemory(t *testing.T) {
	dir := checkout(t)
	stub(t, dir, map[string]string{"nproc": "echo 16", "hack/show.sh": `. "${0%/*}/flags.sh"; compiling printenv GOFLAGS`})
	for mib, want := range map[string]string{"1000": "-p=1\n", "13000": "-p=4\n", "200000": "-p=16\n"} {
		if out, err := runScript(t, dir, t.TempDir(), "show.sh", "SHOAL_MEMORY_MIB="+mib); err != nil || !strings.HasSuffix(string(out), want) {
			t.Errorf("with %s MiB: %s, %v", mib, out, err)
		}
	}
}

func TestPreflightChecksTheLabsDirectory(t *testing.T) {
	dir := checkout(t)
	work := t.TempDir()
	stub(t, dir, map[string]string{"id": "echo 0", "df": "echo $FREE", "unshare": `[[ $* != *"-t overlay"* || $SCRATCH != "$NO_OVERLAY"/shoal-* ]]`})
	for _, c := range []struct{ args, env, failure string }{
		{"lab --once --work-dir " + work, "FREE=8192", ""},
		{"lab --work-dir=" + work, "FREE=4000", "5 GiB of free space in " + work},
		{"lab --work-dir " + work, "FREE=8192 NO_OVERLAY=" + work, "overlayfs on the file system of " + work},
		{"lab --work-dir " + work + "/absent", "FREE=8192", "a writable directory"},
		{"test", "FREE=8192", "12 GiB of free space"},
	} {
		out, err := runScript(t, dir, t.TempDir(), "test/preflight.sh "+c.args, strings.Fields(c.env)...)
		if (err != nil) != (c.failure != "") || !strings.Contains(string(out), c.failure) {
			t.Errorf("%+v: %v\n%s", c, err, indent(out))
		}
	}
}

// withApt returns the real scripts, on a machine that has installed all packages except those named new* and absent*. Its sources lack absent*.
// Its installation starts a service as a package's script does.
func withApt(t *testing.T) string {
	dir := tree(t, nil)
	stub(t, dir, map[string]string{
		"id":          "echo 0",
		"dpkg-query":  `[[ $3 == new* || $3 == absent* ]] || echo install ok installed`,
		"dpkg-deb":    "tar -c -T /dev/null",
		"invoke-rc.d": `echo started >>"$TMPDIR/calls"`,
		"apt-cache":   `for name in "${@:2}"; do [[ $name == absent* ]] || printf '%s:\n  Candidate: 1\n' "$name"; done`,
		"apt-get": `[ $1 = update ] || echo "$1 ${*: -1}" >>"$TMPDIR/calls"
			for arg; do [[ $arg != DPkg::Path=* ]] || { path=${arg#*=}; PATH=${path%%:*}:$PATH; }; done
			[ $1 != install ] || invoke-rc.d new start`,
	})
	return dir
}

func TestSetupStartsNoService(t *testing.T) {
	dir := withApt(t)
	tmp := t.TempDir()
	for _, want := range []string{"download nginx\ninstall new\n", "install new\n"} {
		out, err := runScript(t, dir, tmp, "tools/setup.sh new nginx", "SHOAL_INSTALL=")
		if calls := takeCalls(t, tmp); err != nil || calls != want {
			t.Errorf("it calls %q, want %q: %v\n%s", calls, want, err, indent(out))
		}
	}
}

func TestMissingPackagesAreNamedBeforeAnyWork(t *testing.T) {
	dir := withApt(t)
	tmp := t.TempDir()
	stub(t, dir, map[string]string{"go": `echo go >>"$TMPDIR/calls"`, "hack/test/packages.sh": "bash hack/tools/setup.sh absent1 new absent2"})
	out, err := runScript(t, dir, tmp, "test/run.sh", "SHOAL_INSTALL=")
	if err == nil || !strings.Contains(string(out), "lack these packages: absent1 absent2\n") {
		t.Errorf("%v\n%s", err, indent(out))
	}
	if calls, _ := os.ReadFile(filepath.Join(tmp, "calls")); len(calls) > 0 {
		t.Errorf("it has begun: %s", calls)
	}
}
