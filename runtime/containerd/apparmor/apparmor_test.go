package apparmor

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// compile runs the real parser without loading the profile, and returns the regular expressions that it makes of the globs.
func compile(t *testing.T, text string) map[string]*regexp.Regexp {
	t.Helper()
	root := os.Getenv("SHOAL_UNPACKED") // see hack/tools/setup.sh
	parser := exec.Command(root+"/sbin/apparmor_parser", "--skip-kernel-load", "--skip-cache", "--dump=rule-exprs",
		"--config-file="+os.DevNull, "--base="+root+"/etc/apparmor.d", "--kernel-features="+root+"/etc/apparmor.d/"+abi)
	parser.Stdin = strings.NewReader(text)
	output, err := parser.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s\n%s", err, output, text)
	}
	globs := map[string]*regexp.Regexp{}
	for _, match := range regexp.MustCompile(`(?m)^aare: (.*?) +-> +(.*)$`).FindAllStringSubmatch(string(output), -1) {
		globs[match[1]] = regexp.MustCompile("^(?:" + match[2] + ")$")
	}
	return globs
}

// matches reports whether subject matches a rule of the profile. rule selects the rules, and captures their glob.
func matches(t *testing.T, text string, globs map[string]*regexp.Regexp, rule, subject string) bool {
	t.Helper()
	return slices.ContainsFunc(regexp.MustCompile(`(?m)^ *`+rule+`,$`).FindAllStringSubmatch(text, -1), func(match []string) bool {
		if globs[match[1]] == nil {
			t.Fatalf("the parser did not report %s, only %v", match[1], globs)
		}
		return globs[match[1]].MatchString(subject)
	})
}

func TestDefaultProfile(t *testing.T) {
	const own = "/usr/{bin,sbin}/my peer"
	text, err := render(abi, own)
	if err != nil {
		t.Fatal(err)
	}
	globs := compile(t, text)
	for _, c := range []struct {
		rule    string
		yes, no []string
	}{{
		rule: `signal peer="(.*)"`,
		yes:  []string{Default, Default + "//&unconfined", "runc//&" + Default, "crun//&" + Default + "//&unconfined"},
		no:   []string{"unconfined", "runc//&unconfined", Default + "2//&unconfined", "my-" + Default, own},
	}, {
		rule: `ptrace peer="(.*)"`,
		yes:  []string{Default, Default + "//&unconfined"},
		no:   []string{"unconfined", "docker-default//&unconfined"},
	}, {
		rule: `signal \(receive\) peer="(.*)"`,
		yes:  []string{"unconfined", "runc", "crun", own},
		no:   []string{"docker-default", "/usr/bin/my peer"},
	}, {
		rule: `deny (\S+) r?w\w*`,
		yes: []string{
			"/proc/sysrq-trigger", "/proc/mtrr", "/proc/irq/1/smp_affinity", "/proc/scsi/scsi", "/proc/sys/kernel/core_pattern",
			"/proc/sys/kernel/sysrq", "/proc/sys/vm/drop_caches", "/proc/sys/net/ipv4/ip_forward",
			"/sys/power/state", "/sys/fs/bpf/map", "/sys/kernel/uevent_helper",
		},
		no: []string{"/proc/1/oom_score_adj", "/proc/4194304/task/7/comm", "/proc/sys/kernel/shmmax", "/sys/fs/cgroup/a/cgroup.procs", "/system/a"},
	}, {
		rule: `deny (\S+) r\w*`,
		yes:  []string{"/proc/kcore", "/sys/firmware/dmi/tables/DMI", "/sys/kernel/security/lsm", "/sys/devices/virtual/powercap/intel-rapl/enabled"},
		no:   []string{"/proc/meminfo", "/proc/sys/kernel/hostname", "/sys/devices/system/cpu/online", "/sys/fs/cgroup/memory.max"},
	}} {
		for _, subject := range slices.Concat(c.yes, c.no) {
			if got, want := matches(t, text, globs, c.rule, subject), slices.Contains(c.yes, subject); got != want {
				t.Errorf("%s matches %q: %v, want %v", c.rule, subject, got, want)
			}
		}
	}
}

func TestLoadDefaultReplacesLoadedProfile(t *testing.T) {
	t.Setenv("container", "")
	host := Host{Root: t.TempDir()}
	for _, file := range [][2]string{
		{"sys/module/apparmor/parameters/enabled", "Y\n"},
		{"sbin/apparmor_parser", "#!/bin/sh\necho \"$@\" >\"$0.args\"\ncat >\"$0.input\"\n"},
		{"sys/kernel/security/apparmor/profiles", "runc (unconfined)\n" + Default + " (enforce)\n"},
	} {
		if host.Check() == nil {
			t.Errorf("AppArmor is usable without %s", file[0])
		}
		path := filepath.Join(host.Root, file[0])
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(file[1]), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := host.Check(); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{Default: true, "runc": true, "default": false, "shoal": false} {
		if got, err := host.Loaded(name); got != want || err != nil {
			t.Errorf("Loaded(%q) = %v, %v", name, got, err)
		}
	}
	if err := host.LoadDefault(t.Context()); err != nil {
		t.Fatal(err)
	}
	if args, err := os.ReadFile(host.parser() + ".args"); !strings.Contains(string(args), "--replace") {
		t.Errorf("the parser's arguments: %q, %v", args, err)
	}
	input, err := os.ReadFile(host.parser() + ".input")
	if err != nil || strings.Contains(string(input), "abi <") {
		t.Errorf("the profile of a host without ABI files: %v\n%s", err, input)
	}
	if len(compile(t, string(input))) == 0 {
		t.Error("the profile has no rules")
	}
}
