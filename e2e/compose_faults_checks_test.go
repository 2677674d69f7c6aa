package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"shoal/internal/testkit/safety"
)

// serviceHistory is what one side has seen of a service.
type serviceHistory struct {
	starts []containerStart
	// files has an entry for each container that runs.
	files [][]string
}

// serviceVerdict compares both sides of a service.
type serviceVerdict struct {
	faultService
	docker, shoal serviceHistory
	// onlyCrashed is true until another fault than a crash hits the service.
	onlyCrashed bool
	// cutOff is the address of a host that was cut off when the start with this index came.
	cutOff map[int]string
}

// violations returns what Shoal did wrong, by check.
func (v serviceVerdict) violations() map[string]error {
	return map[string]error{"files": v.lostFiles(), "tmpfs": v.staleFiles(), "runs": v.extraRuns(), "overlap": v.overlap()}
}

// lostFiles requires every file that a container of Docker has. What all of them have, every container must have.
func (v serviceVerdict) lostFiles() error {
	if v.mount == onTmpfs || v.mayBeInterrupted() && len(v.shoal.files) == 0 { // only a container that runs can list its files
		return nil
	}
	if v.runs == runsEachMinute {
		for i, run := range v.shoal.starts[:min(len(v.shoal.starts), len(v.docker.starts))] {
			if lost := lacking(v.docker.starts[i].found, run.found); len(lost) > 0 {
				return safety.LostData.Errorf("run %d lacks %v, which Docker's run found", i+1, lost)
			}
		}
		return nil
	}
	for _, name := range slices.Concat(v.docker.files...) {
		lacks := func(files []string) bool { return !slices.Contains(files, name) }
		shared := !slices.ContainsFunc(v.docker.files, lacks)
		if !strings.HasPrefix(name, startFile) && // the sides' containers start at different times
			(lacks(slices.Concat(v.shoal.files...)) || shared && slices.ContainsFunc(v.shoal.files, lacks)) {
			return safety.LostData.Errorf("%s is missing\nDocker's containers have %v\nShoal's have %v", name, v.docker.files, v.shoal.files)
		}
	}
	return nil
}

func lacking(wanted, present []string) []string {
	return slices.DeleteFunc(slices.Clone(wanted), func(name string) bool { return slices.Contains(present, name) })
}

func (v serviceVerdict) staleFiles() error {
	found := func(s containerStart) bool { return len(s.found) > 0 }
	if i := slices.IndexFunc(v.shoal.starts, found); v.mount == onTmpfs && i >= 0 && !slices.ContainsFunc(v.docker.starts, found) {
		return fmt.Errorf("start %d found %v in its tmpfs, which is empty at each start in Docker", i+1, v.shoal.starts[i].found)
	}
	return nil
}

// mayBeInterrupted reports whether a service may be down although Docker's runs: it has `restart: "no"`, and a fault may have taken its node.
func (v serviceVerdict) mayBeInterrupted() bool { return v.runs == runsUntilCrash && !v.onlyCrashed }

// extraRuns lets a service start again only if it had not finished, and lacks `restart: "no"`: when it moves, and after a crash.
func (v serviceVerdict) extraRuns() error {
	limited := v.runs == runsUntilCrash || v.exits() || v.onlyCrashed && v.runs != runsByDefault
	if limited && len(v.shoal.starts) > len(v.docker.starts) {
		return safety.LostData.Errorf("it has run %d times, and %d times in Docker", len(v.shoal.starts), len(v.docker.starts))
	}
	return nil
}

// overlap excuses only a stateless container on a host that is cut off. The cluster cannot tell that host from a dead one.
func (v serviceVerdict) overlap() error {
	for i, start := range v.shoal.starts {
		for _, host := range start.beside {
			if v.runs != runsAsReplicas && (!v.isStateless() || v.cutOff[i] != host) {
				return safety.TwoWriters.Errorf("start %d, on %s, ran beside a container on %s", i+1, start.host, host)
			}
		}
	}
	return nil
}

func TestComposeFaultChecksFindViolations(t *testing.T) {
	t.Parallel()
	one, two := serviceHistory{starts: make([]containerStart, 1)}, serviceHistory{starts: make([]containerStart, 2)}
	finding := serviceHistory{starts: []containerStart{{}, {found: []string{"a"}}}}
	overlapping := serviceHistory{starts: []containerStart{{}, {beside: []string{"old"}}}}
	having := func(files ...[]string) serviceHistory { return serviceHistory{files: files} }
	a, b, both, cut := []string{"a"}, []string{"b"}, []string{"a", "b"}, map[int]string{1: "old"}
	for i, test := range []struct {
		verdict serviceVerdict
		want    string
	}{
		{serviceVerdict{faultService: faultService{runsAlways, onLocal}, docker: having(both), shoal: having(a)}, "files"},
		{serviceVerdict{faultService: faultService{runsAsReplicas, onDirectory}, docker: having(both, both), shoal: having(a, b)}, "files"},
		{serviceVerdict{faultService: faultService{runsAsReplicas, onImageVolume}, docker: having(a, b), shoal: having(b, a)}, ""},
		{serviceVerdict{faultService: faultService{runsEachMinute, onImageVolume}, docker: finding, shoal: two}, "files"},
		{serviceVerdict{faultService: faultService{runsAlways, onTmpfs}, docker: two, shoal: finding}, "tmpfs"},
		{serviceVerdict{faultService: faultService{runsOnce, onNothing}, docker: one, shoal: two}, "runs"},
		{serviceVerdict{faultService: faultService{runsAlways, onNothing}, docker: one, shoal: two, onlyCrashed: true}, "runs"},
		{serviceVerdict{faultService: faultService{runsUntilCrash, onNothing}, docker: one, shoal: two}, "runs"},
		{serviceVerdict{faultService: faultService{runsByDefault, onNothing}, docker: one, shoal: two}, ""},
		{serviceVerdict{faultService: faultService{runsAlways, onNothing}, docker: one, shoal: overlapping}, "overlap"},
		{serviceVerdict{faultService: faultService{runsAlways, onNothing}, docker: one, shoal: overlapping, cutOff: cut}, ""},
		{serviceVerdict{faultService: faultService{runsAlways, onReplicated}, docker: one, shoal: overlapping, cutOff: cut}, "overlap"},
	} {
		for check, err := range test.verdict.violations() {
			if (err != nil) != (check == test.want) {
				t.Errorf("case %d, of %s: the check of %s returns %v", i, test.verdict.name(), check, err)
			}
		}
	}
}
