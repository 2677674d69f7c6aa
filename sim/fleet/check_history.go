package fleet

import (
	"time"

	"shoal/sim/clients"
	"shoal/sim/history"
)

// Judge runs the checkers of sim/history on the clients' history, and adds their violations to the report. It returns an error if the clients did too
// little for the run to be valid. It must not be called in a bubble, because its timeouts are in wall time.
func (r *Report) Judge(plan Plan) error {
	if r.History == nil {
		return nil // the run ended before the clients started
	}
	for _, v := range history.Check(r.History, history.Options{Timeout: 20 * time.Second}) {
		r.Violations = append(r.Violations, Violation{Checker: v.Checker, At: r.Recorded + v.At, Message: v.Key + ": " + v.Message})
	}
	r.Clients = clients.Measure(r.History)
	return r.Clients.Invalid(plan.Users.withDefaults().MinPerMinute/60, 0.5)
}
