package harness

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// tree returns a directory with the real scripts and with further files.
func tree(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, "hack"), os.DirFS("../../../hack")); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// shell runs a command line in dir. It must fail with the text failure, or succeed if failure is empty.
func shell(t *testing.T, dir, line, failure string) {
	t.Helper()
	command := exec.CommandContext(t.Context(), "bash", "-ec", line)
	command.Dir = dir
	command.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null")
	if out, err := command.CombinedOutput(); (err != nil) != (failure != "") || !strings.Contains(string(out), failure) {
		t.Errorf("%s: exit: %v; want a failure with %q, or none if that is empty; output:\n%s", line, err, failure, indent(out))
	}
}

const commitAll = "git add .; git -c user.name=test -c user.email=test@example.test commit -qm test"

func TestReleaseNeedsACleanCommit(t *testing.T) {
	dir := tree(t, map[string]string{
		"peer/maintenance/upgrade/program.go": "const Release = \"0.5\"\n", ".gitignore": "/dist/\n",
		"hack/test/flakes.txt": "# none\n\n",
	})
	shell(t, dir, "git init -q; "+commitAll+"; mkdir dist; touch dist/old", "")
	for _, step := range []struct{ change, failure string }{
		{"true", ""},
		{"touch new.go", "?? new.go"},
		{"git add new.go", "A  new.go"},
		{"git rm -qf new.go; echo >>.gitignore", " M .gitignore"},
		{"git checkout -q .gitignore; git tag v0.50.0", "the tag must be v0.5.PATCH"},
		{"git tag -d v0.50.0; git tag v0.5.1", ""},
		{"echo mesh:TestA >>hack/test/flakes.txt; " + commitAll, "hack/test/flakes.txt:\nmesh:TestA"},
	} {
		shell(t, dir, step.change+"; bash hack/release/releasable.sh", step.failure)
	}
}

// advisory is a database entry.
func advisory(id string, affects ...string) string {
	return fmt.Sprintf(`{"id": %q, "modified": "2026-01-01T00:00:00Z", "summary": "A test", "database_specific": {"url": "https://example.test"},
"affected": [%s]}`, id, strings.Join(affects, ","))
}

// affected is the part of an advisory that names a function, in all versions of a module before fixed.
func affected(module, fixed, pkg, function string) string {
	return fmt.Sprintf(`{"package": {"name": %q, "ecosystem": "Go"}, "ranges": [{"type": "SEMVER", "events": [{"introduced": "0"}, {"fixed": %q}]}],
"ecosystem_specific": {"imports": [{"path": %q, "symbols": [%q]}]}}`, module, fixed, pkg, function)
}

// unfixed is later than any version.
const unfixed = "99.0.0"

func TestVulnerabilityScan(t *testing.T) {
	dir := tree(t, map[string]string{
		"go.mod":                         "module app\n\ngo 1.26\n",
		"main.go":                        "package main\nimport \"strings\"\nfunc main() { println(strings.ToUpper(\"a\")) }\n",
		"linked/GO-2026-0001.json":       advisory("GO-2026-0001", affected("stdlib", unfixed, "strings", "ToUpper")),
		"unlinked/GO-2026-0002.json":     advisory("GO-2026-0002", affected("stdlib", unfixed, "strings", "ToTitleSpecial")),
		"hack/release/vuln-accepted.txt": "GO-2026-0001 accepted It converts only constants.\nGO-2026-0001 unexplained\n",
	})
	down := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
	defer down.Close()
	shell(t, dir, ". hack/flags.sh; go build -ldflags -w -o bin/app .; ln bin/app bin/accepted; ln bin/app bin/unexplained; mkdir empty", "")
	for _, c := range []struct{ database, line, failure string }{
		{"file://$PWD/unlinked", "release/govulncheck.sh bin/app", ""},
		{"file://$PWD/linked", "release/govulncheck.sh bin/accepted", ""},
		{"file://$PWD/linked", "release/govulncheck.sh bin/app bin/accepted", "vuln: bin/app has GO-2026-0001"},
		{"file://$PWD/linked", "release/govulncheck.sh bin/unexplained", "vuln: bin/unexplained has GO-2026-0001"},
		{"file://$PWD/unlinked", "release/govulncheck.sh ./main.go bin/app", "main.go could not be scanned"},
		{"file://$PWD/empty", "release/vuln.sh", "cannot get the vulnerability database"},
		{down.URL, "release/vuln.sh", "cannot get the vulnerability database from " + down.URL},
	} {
		shell(t, dir, "SHOAL_VULNDB="+c.database+" bash hack/"+c.line, c.failure)
	}
}

func TestReleaseRefusesKnownVulnerabilities(t *testing.T) {
	fixed := advisory("GO-2026-0001", affected("stdlib", "1.19.0", "strings", "ToUpper"))
	library := affected("stdlib", unfixed, "strings", "ToUpper")
	dir := tree(t, map[string]string{
		"go.mod":  "module app\n\ngo 1.26\n\nrequire example.test/dep v1.0.0\n",
		"main.go": "package main\nimport \"strings\"\nimport \"example.test/dep\"\nfunc main() { println(strings.ToUpper(dep.Name())) }\n",

		"vendor/modules.txt":             "# example.test/dep v1.0.0\n## explicit\nexample.test/dep\n",
		"vendor/example.test/dep/dep.go": "package dep\n//go:noinline\nfunc Name() string { return \"a\" }\n",

		"fixed/GO-2026-0001.json":    fixed,
		"library/GO-2026-0002.json":  advisory("GO-2026-0002", library),
		"compiler/GO-2026-0001.json": fixed,
		"compiler/GO-2026-0003.json": advisory("GO-2026-0003", affected("toolchain", unfixed, "cmd/compile", "main")),
		"both/GO-2026-0004.json":     advisory("GO-2026-0004", library, affected("example.test/dep", unfixed, "example.test/dep", "Name")),
	})
	shell(t, dir, ". hack/flags.sh; go build -ldflags -w -o bin/app .; mkdir empty", "")
	const allow = "SHOAL_ALLOW_VULNERABLE_GO=true "
	for _, c := range []struct{ database, line, failure string }{
		{"fixed", "bash hack/release/scan.sh go", ""},
		{"library", "bash hack/release/scan.sh go", "has GO-2026-0002; install a newer Go, or set SHOAL_ALLOW_VULNERABLE_GO=true"},
		{"compiler", "bash hack/release/scan.sh go", "has GO-2026-0003;"},
		{"library", allow + "bash hack/release/scan.sh go", ""},
		{"library", allow + "bash hack/release/govulncheck.sh bin/app", ""},
		{"both", allow + "bash hack/release/govulncheck.sh bin/app", "bin/app has GO-2026-0004"},
		{"empty", allow + "bash hack/release/scan.sh go", "cannot get the vulnerability database"},
		{"empty", "bash hack/release/scan.sh binaries", "cannot get the vulnerability database"},
		{"empty", "SHOAL_SKIP_SCAN=true bash hack/release/scan.sh binaries", ""},
	} {
		shell(t, dir, "SHOAL_VULNDB=file://$PWD/"+c.database+" "+c.line, c.failure)
	}
}
