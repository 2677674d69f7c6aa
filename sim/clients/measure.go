package clients

import (
	"fmt"
	"time"

	"shoal/sim/history"
)

// Measured counts the clients' activity. Without enough activity, the absence of violations proves nothing.
type Measured struct {
	operations, acknowledged, failed, unknown int
	watches, events                           int
	during                                    time.Duration
	// hurt counts the operations that began during a minority fault, and answered those of them with a definite result.
	hurt, answered int
}

// Measure counts the activity in a history.
func Measure(h *history.History) Measured {
	m := Measured{watches: len(h.Watches)}
	for i := range h.Watches {
		m.events += len(h.Watches[i].Events)
	}
	var last time.Duration
	first := time.Duration(-1)
	for i := range h.Operations {
		op := &h.Operations[i]
		if op.Final {
			continue
		}
		if first < 0 || op.Invoke < first {
			first = op.Invoke
		}
		last = max(last, op.Return)
		m.operations++
		answered := op.Outcome == history.OK || op.Outcome == history.Failed && op.Failure != history.Refused
		switch op.Outcome {
		case history.OK:
			m.acknowledged++
		case history.Failed:
			m.failed++
		default:
			m.unknown++
		}
		if duringMinorityFault(h.Faults, op.Invoke) {
			m.hurt++
			if answered {
				m.answered++
			}
		}
	}
	m.during = last - first
	return m
}

// duringMinorityFault reports whether a fault was active at a time, and all active faults left every shard a quorum.
func duringMinorityFault(faults []history.Fault, at time.Duration) bool {
	hurt := false
	for _, f := range faults {
		if f.Begin <= at && at < f.End {
			if !f.Minority {
				return false
			}
			hurt = true
		}
	}
	return hurt
}

// Operations returns the number of operations of all clients, without the final reads.
func (m Measured) Operations() int { return m.operations }

// Rate returns the operations per second of all clients together.
func (m Measured) Rate() float64 { return float64(m.operations) / max(m.during.Seconds(), 1) }

// Share returns the fraction of operations during minority faults that got a definite result.
func (m Measured) Share() float64 { return float64(m.answered) / float64(max(m.hurt, 1)) }

func (m Measured) String() string {
	return fmt.Sprintf("%d operations in %.0f s (%.0f/s; %d ok, %d failed, %d unknown), %d watches with %d events; with a minority hurt %.0f %% of %d were answered",
		m.operations, m.during.Seconds(), m.Rate(), m.acknowledged, m.failed, m.unknown, m.watches, m.events, 100*m.Share(), m.hurt)
}

// Invalid returns an error if the recording proves nothing, because Rate is below rate or Share is below share.
func (m Measured) Invalid(rate, share float64) error {
	if m.Rate() < rate {
		return fmt.Errorf("the run is not valid: clients reached %.1f operations a second, not %.1f", m.Rate(), rate)
	}
	if m.hurt > 0 && m.Share() < share {
		return fmt.Errorf("the run is not valid: with a minority hurt only %.0f %% of the operations were answered, not %.0f %%", 100*m.Share(), 100*share)
	}
	return nil
}
