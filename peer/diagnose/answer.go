package diagnose

import "shoal/peer/diagnose/answer"

// The types that the client decodes are declared in package answer.
type (
	// Ref is [answer.Ref].
	Ref = answer.Ref
	// Severity is [answer.Severity].
	Severity = answer.Severity
	// Line is [answer.Line].
	Line = answer.Line
	// Explanation is [answer.Explanation].
	Explanation = answer.Explanation
	// Link is [answer.Link].
	Link = answer.Link
	// Step is [answer.Step].
	Step = answer.Step
	// Sibling is [answer.Sibling].
	Sibling = answer.Sibling
	// Crash is [answer.Crash].
	Crash = answer.Crash
	// Warning is [answer.Warning].
	Warning = answer.Warning
	// HostAnswer is [answer.HostAnswer].
	HostAnswer = answer.HostAnswer
	// Help is [answer.Help].
	Help = answer.Help
	// Stale is [answer.Stale].
	Stale = answer.Stale
	// Differences is [answer.Differences].
	Differences = answer.Differences
	// Difference is [answer.Difference].
	Difference = answer.Difference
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
