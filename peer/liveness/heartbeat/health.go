package heartbeat

import (
	"time"

	"shoal/internal/rules/nodehealth"
)

// reportLasts is how long a health record is valid after the renewal that carried it.
const reportLasts = 10 * time.Second

type datedReport struct {
	*nodehealth.Report
	at time.Time
}

// report returns this node's health record, or nil on a witness.
func (r *Renewer) report() *nodehealth.Report {
	if r.Health == nil {
		return nil
	}
	return r.Health()
}

// noteReport records the health record of a renewal. A witness sends none.
func (t *Table) noteReport(node string, report *nodehealth.Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if report != nil && t.authority != nil {
		t.reports[node] = datedReport{report, time.Now()}
	}
}

// Reports returns the valid health records, by node.
func (t *Table) Reports(now time.Time) map[string]nodehealth.Report {
	t.mu.Lock()
	defer t.mu.Unlock()
	valid := make(map[string]nodehealth.Report, len(t.reports))
	for node, report := range t.reports {
		if now.Sub(report.at) < reportLasts {
			valid[node] = *report.Report
		} else {
			delete(t.reports, node)
		}
	}
	return valid
}

// SetUnfit records, by node, why its health keeps its peer from leading shards.
func (t *Table) SetUnfit(reasons map[string]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unfit = reasons
}

// Unfit returns what SetUnfit has recorded in this term. Do not modify the map.
func (t *Table) Unfit() map[string]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unfit
}

// SetNoVisitors records the nodes whose health keeps new visitors away. Their renewals tell them.
func (t *Table) SetNoVisitors(nodes map[string]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.noVisitors = nodes
}

func (t *Table) getsNoVisitors(node string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.noVisitors[node]
}

// noteVisitors passes on whether the cluster sends visitors elsewhere.
func (r *Renewer) noteVisitors(elsewhere bool) {
	if r.NoVisitors != nil {
		r.NoVisitors(elsewhere)
	}
}
