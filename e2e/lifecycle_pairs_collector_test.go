package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"shoal/internal/testkit/safety"
)

// rowReport and rowInstruction are the messages of e2e/testdata/e2e/report.go.
type (
	rowReport struct {
		Writer, Process, Version string
		Round                    int
		Written, Rows, Delivered map[string]string
	}
	rowInstruction struct {
		Round int
		Exit  bool
	}
)

// collector is outside the cluster. A row is acknowledged when its process has synced it and reported it here. In each round, every process
// reads its mounts once, and must find the rows that were acknowledged when the round began.
type collector struct {
	mu    sync.Mutex
	round int
	// acknowledged and promised are by volume.
	acknowledged, promised map[string][]string
	// readings are the reports of this round, by process.
	readings map[string]rowReport
	// held keeps the scheduled runs from finishing.
	held bool
	// started and finished are the processes of each service.
	started, finished map[string][]string
	// violations keeps the first of each service and mount.
	violations map[string]error
}

func newCollector() *collector {
	c := &collector{
		acknowledged: map[string][]string{}, started: map[string][]string{}, finished: map[string][]string{}, violations: map[string]error{},
	}
	c.beginRound()
	return c
}

func (c *collector) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var r rowReport
	if err := json.NewDecoder(request.Body).Decode(&r); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_ = json.NewEncoder(w).Encode(c.receive(r)) // the process reports again
}

func (c *collector) receive(r rowReport) rowInstruction {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := pairServices[slices.IndexFunc(pairServices, func(s pairService) bool { return s.name == r.Writer })]
	if !slices.Contains(c.started[s.name], r.Process) {
		c.started[s.name] = append(c.started[s.name], r.Process)
	}
	for _, m := range s.mounts {
		volume := m.volume
		if s.isTemporary(m) {
			volume += " of " + r.Process
		}
		var err error
		row, written := r.Written[m.target()]
		if written && m.kind == mountReadOnly {
			err = safety.Exposure.Errorf("a write has succeeded")
		} else if written {
			c.acknowledged[volume] = append(c.acknowledged[volume], row)
		}
		if r.Round == c.round {
			err = errors.Join(err, checkVolume(volume, r.Rows[m.target()], c.promised[volume]))
		}
		if key := s.name + " at " + m.String(); err != nil && c.violations[key] == nil {
			c.violations[key] = fmt.Errorf("%s: %w", key, err)
		}
	}
	if r.Round == c.round {
		c.readings[r.Process] = r
	}
	_, hasRead := c.readings[r.Process]
	exit := hasRead && (s.kind == kindOneShot || s.kind == kindOneOff || s.kind == kindScheduled && !c.held)
	if exit && !slices.Contains(c.finished[s.name], r.Process) {
		c.finished[s.name] = append(c.finished[s.name], r.Process)
	}
	return rowInstruction{Round: c.round, Exit: exit}
}

// checkVolume finds lost rows, and two pods of one service that have written at once. Replicas may do that.
func checkVolume(volume, content string, promised []string) (err error) {
	rows := strings.Split(content, "\n")
	for _, s := range pairServicesOf(kindSingle, kindOneShot, kindScheduled) {
		own := slices.DeleteFunc(slices.Clone(rows), func(row string) bool { return !strings.Contains(row, " "+s.name+"/") })
		err = errors.Join(err, checkOneWriter(volume, own))
	}
	return errors.Join(err, checkNoLoss(volume, rows, promised))
}

func (c *collector) beginRound() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.round++
	c.promised = maps.Clone(c.acknowledged)
	c.readings = map[string]rowReport{}
}

func (c *collector) hold(held bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = held
}

// snapshot returns the rows that are acknowledged now.
func (c *collector) snapshot() map[string][]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.acknowledged)
}

// rewind gives up the rows of a volume that are not in saved. Its services must be stopped.
func (c *collector) rewind(volume string, saved []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acknowledged[volume] = slices.Clone(saved)
	c.promised[volume] = saved
}

// counts returns how many processes of a service have started, and how many have finished.
func (c *collector) counts(s pairService) (started, finished int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.started[s.name]), len(c.finished[s.name])
}

// checkReadings returns nil if, in this round, all replicas of a service have had the given version and used all their mounts.
func (c *collector) checkReadings(s pairService, version int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var faults []error
	good := 0
	for _, r := range c.readings {
		if r.Writer != s.name {
			continue
		}
		if err := r.check(s, strconv.Itoa(version)); err != nil {
			faults = append(faults, err)
		} else {
			good++
		}
	}
	if good < s.replicas() {
		return errors.Join(fmt.Errorf("%d of %d pods of %s work", good, s.replicas(), s.name), errors.Join(faults...))
	}
	return nil
}

func (r rowReport) check(s pairService, version string) error {
	if r.Version != version {
		return fmt.Errorf("%s has the version %s, want %s", r.Process, r.Version, version)
	}
	for _, m := range s.mounts {
		_, written := r.Written[m.target()]
		switch {
		case m.kind != mountReadOnly && !written:
			return fmt.Errorf("%s cannot write to %s", r.Process, m)
		case m.kind == mountDelivered && r.Delivered[m.target()] != version:
			return fmt.Errorf("%s has the files of the version %q in %s, want %s", r.Process, r.Delivered[m.target()], m, version)
		}
	}
	return nil
}

func (c *collector) violation() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(slices.Collect(maps.Values(c.violations))...)
}
