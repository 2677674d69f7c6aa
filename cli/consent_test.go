package cli

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
	"golang.org/x/sys/unix"

	"shoal/cli/client/stdio"
	"shoal/internal/diskspace"
	"shoal/peer/wire/adminapi"
	"shoal/placement/departure"
)

// onTerminal runs a command line on a pseudo-terminal, with an answer typed ahead. With redirected set, only the input is the terminal.
func onTerminal(t *testing.T, answer string, redirected bool, args ...string) (string, error) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer master.Close()
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(master, answer)
	std := stdio.Streams{In: terminal, Out: terminal, Err: terminal}
	if redirected {
		std.Out = io.Discard
	}
	failure := run(t.Context(), args, Parts{}, std)
	if err := terminal.Close(); err != nil {
		t.Fatal(err)
	}
	out, _ := io.ReadAll(master) // the output of a closed terminal ends with EIO
	return string(out), failure
}

// inScript runs a command line with a piped input.
func inScript(t *testing.T, input string, args ...string) (string, error) {
	t.Helper()
	var out strings.Builder
	err := run(t.Context(), args, Parts{}, stdio.Streams{In: strings.NewReader(input), Out: &out, Err: &out})
	return out.String(), err
}

// destructible is a fake peer that counts the requested changes.
type destructible struct {
	adminapi.MaintenanceCalls
	adminapi.DiskCalls
	changes int
	verdict departure.Verdict
}

func (d *destructible) change(apply bool, progress func(string)) error {
	if apply {
		d.changes++
	} else {
		progress("the peer's plan")
	}
	return nil
}

func (d *destructible) CheckDeparture(context.Context, string, departure.Kind) (departure.Verdict, error) {
	return d.verdict, nil
}

func (d *destructible) Leave(_ context.Context, progress func(string)) error {
	return d.change(true, progress)
}

func (*destructible) Losses(context.Context) ([]adminapi.Loss, error) {
	return []adminapi.Loss{{Shard: 1, Final: true, Copies: []adminapi.CopyStatus{{Here: true}}}}, nil
}

func (d *destructible) Recover(_ context.Context, _ []uint64, progress func(string)) error {
	return d.change(true, progress)
}

func (*destructible) PlanEmpty(_ context.Context, shard uint64) (*adminapi.EmptyPlan, error) {
	plan := &adminapi.EmptyPlan{Shard: shard, Namespaces: []string{"kube-system", "shop"}}
	plan.Volumes = []adminapi.RetainedVolume{{Name: "pvc-1", Claim: "shop/db"}}
	if shard != 1 {
		plan.Refusal = "it has a quorum"
	}
	return plan, nil
}

func (d *destructible) RecoverEmpty(_ context.Context, _ uint64, progress func(string)) error {
	return d.change(true, progress)
}

func (*destructible) States(context.Context) ([]adminapi.Key, error) {
	return []adminapi.Key{{Name: "ca", Phase: "kept"}}, nil
}

func (d *destructible) Rotate(_ context.Context, _ string, _ bool, progress func(string)) error {
	return d.change(true, progress)
}

func (*destructible) CheckRevoke(context.Context, string) (adminapi.Revocation, error) {
	return adminapi.Revocation{}, nil
}

func (d *destructible) RevokePeer(_ context.Context, name string, progress func(string)) error {
	return d.change(name == "b", progress)
}

func (d *destructible) SetTrust(_ context.Context, _, trust string, apply bool, progress func(string)) error {
	return d.change(apply && trust == adminapi.Trusted, progress)
}

func (d *destructible) Prune(context.Context, []string, diskspace.PruneRequest) ([]diskspace.Pruned, error) {
	return nil, d.change(true, nil)
}

type destructibleVolumes struct {
	adminapi.VolumeCalls
	adminapi.VolumeDataCalls
	*destructible
}

func (destructibleVolumes) List(context.Context) ([]adminapi.Volume, error) {
	return []adminapi.Volume{{Name: "pvc-1", Claim: "shop/db", Released: true}}, nil
}

func (v destructibleVolumes) Delete(_ context.Context, _ string, progress func(string)) error {
	return v.change(true, progress)
}

func (v destructibleVolumes) Accept(_ context.Context, _, _ string, sure bool, progress func(string)) error {
	return v.change(sure, progress)
}

func (v destructibleVolumes) Reset(_ context.Context, _ string, sure bool, progress func(string)) error {
	return v.change(sure, progress)
}

func (v destructibleVolumes) Migrate(_ context.Context, request adminapi.VolumeMigration, progress func(string)) error {
	return v.change(!request.DryRun, progress)
}

func startDestructible(t *testing.T) *destructible {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("SHOAL_DATA_DIR", dir)
	peer := new(destructible)
	volumes := destructibleVolumes{destructible: peer}
	startSocket(t, dir, adminapi.Calls{
		State: state{&adminapi.Status{Name: "a"}}, Departure: peer, ForcedDeparture: peer, Maintenance: peer, Recovery: peer, Keys: peer,
		Volumes: volumes, VolumeData: volumes, EmptyRecovery: peer, Disks: peer,
	})
	return peer
}

// TestDestructiveCommandsFollowOneRule also checks that a script without --yes gets what it got from version 0.4.
func TestDestructiveCommandsFollowOneRule(t *testing.T) {
	peer := startDestructible(t)
	for _, test := range []struct {
		line, plan string
		inScripts  bool
	}{
		{"leave", "a leaves cluster", true},
		{"rotate ca --finish", "every kubeconfig from before", true},
		{"volume delete pvc-1", "Last claim: shop/db. Last backup: none", true},
		{"volume migrate shop/db --abort", "the peer's plan", true},
		{"recover", "shard 1 has no quorum", false},
		{"recover --empty 1", "stops their pods: kube-system, shop", false},
		{"revoke b", "all join tokens are deleted", false},
		{"revoke node/b", "- b is refused", false},
		{"set-trust b full", "the peer's plan", false},
		{"volume accept shop/db", "the peer's plan", false},
		{"volume migrate shop/db --class replicated", "the peer's plan", false},
		{"volume reset shop/db", "the peer's plan", false},
	} {
		with := func(flags ...string) []string { return append(strings.Fields(test.line), flags...) }
		check := func(situation string, wantChange, wantError bool, wanted []string, out string, err error) {
			t.Helper()
			missing := slices.ContainsFunc(wanted, func(want string) bool { return !strings.Contains(out, want) })
			if (peer.changes == 1) != wantChange || (err != nil) != wantError || missing {
				t.Errorf("peer %s, %s: %d changes, %v\n%s", test.line, situation, peer.changes, err, out)
			}
			peer.changes = 0
		}
		out, err := onTerminal(t, "y", false, with()...)
		check("answered with yes", true, false, []string{test.plan, "[y/N]"}, out, err)
		out, err = onTerminal(t, "", false, with()...)
		check("answered with Enter", false, true, []string{test.plan, "[y/N]"}, out, err)
		out, err = onTerminal(t, "n", false, with("-y")...)
		check("with -y", true, false, nil, out, err)
		out, err = onTerminal(t, "y", false, with("--dry-run", "--yes")...)
		check("with --dry-run and --yes", false, false, []string{test.plan, "Nothing was changed"}, out, err)
		out, err = onTerminal(t, "n", true, with()...)
		check("with a redirected output", test.inScripts, false, nil, out, err)
		for _, input := range []string{"", "y\n", "n\n"} {
			out, err = inScript(t, input, with()...)
			if situation := fmt.Sprintf("in a script with the input %q", input); test.inScripts {
				check(situation, true, false, nil, out, err)
			} else {
				check(situation, false, false, []string{test.plan, "Nothing was changed", "--yes"}, out, err)
			}
		}
	}
	if out, err := onTerminal(t, "n", false, "rotate", "ca"); err != nil || peer.changes != 1 {
		t.Errorf("the start of a rotation destroys nothing, and needs no answer: %v\n%s", err, out)
	}
}

func TestImagePruneTakesAPipedAnswer(t *testing.T) {
	peer := startDestructible(t)
	for input, prunes := range map[string]bool{"": false, "n\n": false, "y\n": true, "YES": true} {
		peer.changes = 0
		if out, err := inScript(t, input, "image", "prune", "--all"); (peer.changes == 1) != prunes || (err == nil) != prunes {
			t.Errorf("with the input %q: %d changes, %v\n%s", input, peer.changes, err, out)
		}
	}
}

func TestRecoverEmptyRefusals(t *testing.T) {
	peer := startDestructible(t)
	for line, want := range map[string]string{"--empty": "exactly one shard", "--empty 1 2": "exactly one shard", "--empty 2": "it has a quorum"} {
		if out, err := invoke(t, Parts{}, strings.Fields("recover --yes "+line)...); !strings.Contains(fmt.Sprint(err), want) || peer.changes != 0 {
			t.Errorf("peer recover %s: %d changes, %v\n%s", line, peer.changes, err, out)
		}
	}
	out, err := invoke(t, Parts{}, "recover", "--empty", "1")
	if err != nil || !strings.Contains(out, "shop/db (pvc-1)") || !strings.Contains(out, "certificates become valid again") {
		t.Errorf("the plan: %v\n%s", err, out)
	}
}

func TestDryRunsNeedNoCluster(t *testing.T) {
	t.Setenv("SHOAL_DATA_DIR", t.TempDir())
	for line, want := range map[string]string{
		"revoke user/anna": "issued to anna", "kubeconfig --revoke anna": "issued to anna", "image prune --all": "cannot be pulled again",
		"volume import shop/db db.tar --replace": "are deleted",
	} {
		if out, err := invoke(t, Parts{}, strings.Fields(line+" --yes --dry-run")...); err != nil || !strings.Contains(out, want) {
			t.Errorf("peer %s: %v\n%s", line, err, out)
		}
	}
}

func TestLeaveRefusesBeforeItAsks(t *testing.T) {
	peer := startDestructible(t)
	peer.verdict.Findings = []departure.Finding{{Reason: departure.LocalClaim, Severity: departure.Refuse, Message: "shop/db is only here"}}
	out, err := onTerminal(t, "y", false, "leave")
	if !strings.Contains(fmt.Sprint(err), "add --allow data-loss") || strings.Contains(out, "[y/N]") || peer.changes != 0 {
		t.Errorf("%v\n%s", err, out)
	}
	if out, err = onTerminal(t, "y", false, "leave", "--allow=data-loss"); err != nil || !strings.Contains(out, "warning: shop/db is only here") {
		t.Errorf("with --allow data-loss: %v\n%s", err, out)
	}
	if _, err = inScript(t, "", "leave", "--allow", "outage"); !strings.Contains(fmt.Sprint(err), "data-loss") {
		t.Errorf("another command's risk: %v", err)
	}
}

func TestEveryCommandWithYesHasDryRun(t *testing.T) {
	ownCommands(t, func(command *kong.Node, _ func(...string) error) {
		if _, err := flagOf(command, "yes", false); err != nil {
			return
		}
		if _, err := flagOf(command, "dry-run", false); err != nil {
			t.Errorf("%s has --yes, but no --dry-run", command.FullPath())
		}
	})
}

func TestKubeconfigWarnsOfAFormatAsItsFile(t *testing.T) {
	peers := startPeers(t, 1, http.HandlerFunc(readyz))
	t.Chdir(t.TempDir())
	for file, warns := range map[string]bool{"json": true, "YAML": true, "admin.yaml": false} {
		out, err := invoke(t, Parts{}, "--data-dir", peers.dataDir, "kubeconfig", "-o", file)
		if _, missing := os.Stat(file); err != nil || missing != nil || strings.Contains(out, "Warning: -o names a file") != warns {
			t.Errorf("-o %s: %v, %v, %q", file, err, missing, out)
		}
	}
}
