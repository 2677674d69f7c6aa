package diagnose

import "shoal/peer/diagnose/answer"

// The types that the client decodes are declared in package answer.
type (
	Ref         = answer.Ref
	Severity    = answer.Severity
	Line        = answer.Line
	Explanation = answer.Explanation
	Link        = answer.Link
	Step        = answer.Step
	Sibling     = answer.Sibling
	Crash       = answer.Crash
	Warning     = answer.Warning
	HostAnswer  = answer.HostAnswer
	Help        = answer.Help
	Stale       = answer.Stale
	Differences = answer.Differences
	Difference  = answer.Difference
)

// Constants of package answer.
const (
	Group         = answer.Group
	Path          = answer.Path
	KindURL       = answer.KindURL
	ReasonNoRoute = answer.ReasonNoRoute
	Well          = answer.Well
	Done          = answer.Done
	Waits         = answer.Waits
	Away          = answer.Away
	Fails         = answer.Fails
)
