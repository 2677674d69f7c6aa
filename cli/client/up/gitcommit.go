package up

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/cli/client/stdio"
	"shoal/peer/ops/release/releaseapi"
)

// runGit returns the trimmed output of a Git command that only reads.
func runGit(ctx context.Context, dir string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "git", append([]string{"--no-optional-locks", "-C", dir}, args...)...).Output()
	return strings.TrimSpace(string(out)), err
}

// commitOf returns the commit that a directory has checked out. It is nil without Git, and if the repository tracks nothing there.
func commitOf(ctx context.Context, dir string) *releaseapi.GitCommit {
	head, err := runGit(ctx, dir, "log", "-1", "--no-show-signature", "--format=%H %ct")
	if err != nil {
		return nil
	}
	id, date, _ := strings.Cut(head, " ")
	seconds, _ := strconv.ParseInt(date, 10, 64)
	commit := &releaseapi.GitCommit{ID: id, Time: time.Unix(seconds, 0).UTC()}
	if tracked, _ := runGit(ctx, dir, "ls-tree", "--name-only", "HEAD"); tracked == "" || !commit.IsValid() {
		return nil
	}
	edited, err := runGit(ctx, dir, "status", "--porcelain", "--untracked-files=no", "--", ".")
	commit.Dirty = edited != "" || err != nil
	return commit
}

// isOlder reports whether a checkout lacks the work of a later commit. Where the ancestry decides nothing, as in a shallow or stale clone, the
// dates do.
func isOlder(ctx context.Context, dir string, own, deployed *releaseapi.GitCommit) bool {
	if !own.IsValid() || !deployed.IsValid() || own.ID == deployed.ID {
		return false
	}
	isAncestor := func(a, b string) bool {
		_, err := runGit(ctx, dir, "merge-base", "--is-ancestor", a, b)
		return err == nil
	}
	return !isAncestor(deployed.ID, own.ID) && (own.Time.Before(deployed.Time) || isAncestor(own.ID, deployed.ID))
}

// recordCommit has the next revision record the commit of a directory.
func (t *target) recordCommit(ctx context.Context, dir string) {
	t.checkout = dir
	t.releases.GitCommit = commitOf(ctx, dir)
}

// checkCommit warns if the checkout is older than the deployed one. That is how many roll back, so only a project that asks for it is refused.
func (c *Command) checkCommit(ctx context.Context, std stdio.Streams, d *deployment) error {
	own := d.releases.GitCommit
	if own == nil || d.missing || d.preview != nil { // a branch is often force-pushed
		return nil
	}
	deployed, err := d.releases.Current(ctx, d.release)
	switch {
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err):
		return nil
	case err != nil:
		return fmt.Errorf("read the deployed commit: %w", err)
	case !isOlder(ctx, d.checkout, own, deployed.Commit):
		return nil
	}
	reason := fmt.Sprintf("this checkout has commit %s, which is older than %s of revision %d by %s; the release reverts what came in between",
		own, deployed.Commit, deployed.Revision, deployed.Sender)
	if d.refusesOlderCommit {
		return c.consent(ctx, std, riskOlderCommit, reason, "update the checkout")
	}
	fmt.Fprintln(std.Out, "warning:", stdio.Plain(reason))
	return nil
}
