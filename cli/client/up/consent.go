package up

import (
	"context"
	"fmt"
	"slices"

	"shoal/cli/client/stdio"
	"shoal/internal/warning"
)

// The values of --allow.
const (
	riskDeployedFiles = "deployed-files"
	riskEmptyVolume   = "empty-volume"
	riskFileConflict  = "file-conflict"
	riskInterruptJob  = "interrupt-job"
	riskOlderCommit   = "older-commit"
	riskMigration     = "migration"
	riskMovedTag      = "moved-tag"
	riskOtherBuild    = "other-build"
	riskOtherOrigin   = "other-origin"
	riskOtherCommit   = "other-commit"
	riskUnsetVariable = "unset-variable"
)

// Risks lists the values of --allow, for the command line's variable ${risks}.
const Risks = "deployed-files,empty-volume,file-conflict,interrupt-job,lost-name,migration,moved-tag,older-commit,other-build," +
	"other-commit,other-origin,plain-password,same-url,shared-resource,taken-port,unprotected,unset-variable,visible-secret"

// consent asks about a risk to data, which --yes does not accept: scripts pass that flag on every run. remedy says how to avoid the risk.
func (p *Project) consent(ctx context.Context, std stdio.Streams, risk, reason, remedy string) error {
	reason = stdio.Plain(reason)
	if !p.DryRun && !slices.Contains(p.Allow, risk) && !p.MayAsk(std) {
		return fmt.Errorf("%s: %s, or accept that with --allow %s; nothing was changed", reason, stdio.Plain(remedy), risk)
	}
	if p.DryRun && !slices.Contains(p.Allow, risk) {
		reason += "; with --yes, that needs --allow " + risk
	}
	warning.Accepted.Printf(std.Out, "%s", reason)
	if p.DryRun || slices.Contains(p.Allow, risk) {
		return nil
	}
	return p.Confirm(ctx, std, "Continue anyway?")
}
