package annotations

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
)

// Annotations of a pod that apply to each of its spec.containers.
const (
	// StopSignal replaces the image's stop signal. It is a name or a number of Linux: "SIGQUIT", "quit", "3", "SIGRTMIN+3".
	StopSignal = "shoal.io/stop-signal"
	// Ulimits lists resource limits as Docker's --ulimit does, separated by commas: "nofile=1024:65536,memlock=-1".
	Ulimits = "shoal.io/ulimits"
)

// signalNames are those of Linux, whatever system the client runs on.
var signalNames = strings.Fields(`HUP INT QUIT ILL TRAP ABRT IOT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CLD CONT STOP TSTP TTIN TTOU
	URG XCPU XFSZ VTALRM PROF WINCH IO POLL PWR SYS RTMIN RTMAX`)

const lastSignal = 64

// StopSignalOf reads [StopSignal]. It returns "" if there is no valid signal.
func StopSignalOf(annotations map[string]string) (string, error) {
	value, set := annotations[StopSignal]
	if !set {
		return "", nil
	}
	name := strings.TrimPrefix(strings.ToUpper(value), "SIG")
	numbered := func(prefix string, highest int) bool {
		number, found := strings.CutPrefix(name, prefix)
		n, _ := strconv.Atoi(number) // 0 is not valid
		return found && n >= 1 && n <= highest && strconv.Itoa(n) == number
	}
	switch {
	case numbered("", lastSignal):
		return name, nil
	case slices.Contains(signalNames, name) || numbered("RTMIN+", 15) || numbered("RTMAX-", 14):
		return "SIG" + name, nil
	}
	return "", fmt.Errorf("%s: %.100q is not a signal", StopSignal, value)
}

// Unlimited is RLIM_INFINITY, which is written as -1.
const Unlimited uint64 = math.MaxUint64

// Ulimit is one entry of [Ulimits]. The units are those of setrlimit(2).
type Ulimit struct {
	// Name is that of the resource in lower case, without RLIMIT_.
	Name       string
	Soft, Hard uint64
}

var ulimitNames = strings.Fields("as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack")

// String returns the entry as [ParseUlimit] reads it.
func (u Ulimit) String() string { return fmt.Sprintf("%s=%d:%d", u.Name, int64(u.Soft), int64(u.Hard)) }

// ParseUlimit parses "NAME=SOFT[:HARD]".
func ParseUlimit(entry string) (Ulimit, error) {
	name, values, _ := strings.Cut(entry, "=")
	first, second, both := strings.Cut(values, ":")
	if !both {
		second = first
	}
	soft, softErr := strconv.ParseInt(first, 10, 64)
	hard, hardErr := strconv.ParseInt(second, 10, 64)
	switch {
	case !slices.Contains(ulimitNames, name):
		return Ulimit{}, fmt.Errorf("%.100q is not a resource limit of Linux", name)
	case softErr != nil || hardErr != nil || soft < -1 || hard < -1:
		return Ulimit{}, fmt.Errorf("%.100q is not NAME=SOFT[:HARD], with -1 for unlimited", entry)
	case uint64(soft) > uint64(hard):
		return Ulimit{}, fmt.Errorf("the soft limit of %s exceeds its hard limit", name)
	}
	return Ulimit{name, uint64(soft), uint64(hard)}, nil
}

// UlimitsOf reads [Ulimits].
func UlimitsOf(annotations map[string]string) ([]Ulimit, error) {
	var limits []Ulimit
	entries, errs := list(annotations, Ulimits)
	for _, entry := range entries {
		switch limit, err := ParseUlimit(entry); {
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", Ulimits, err))
		case slices.ContainsFunc(limits, func(other Ulimit) bool { return other.Name == limit.Name }):
			errs = append(errs, fmt.Errorf("%s: only the first limit for %s applies", Ulimits, limit.Name))
		default:
			limits = append(limits, limit)
		}
	}
	return limits, errors.Join(errs...)
}

// CheckProcess says, one problem a line, which parts of [StopSignal] and [Ulimits] have no effect.
func CheckProcess(object runtime.Object) error {
	w, ok := workloadOf(object)
	if !ok {
		return nil
	}
	_, signalErr := StopSignalOf(w.pod.Annotations)
	_, limitsErr := UlimitsOf(w.pod.Annotations)
	return errors.Join(signalErr, limitsErr, w.misplaced(StopSignal), w.misplaced(Ulimits))
}
