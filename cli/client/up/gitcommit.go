package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/cli/client/git"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// workTree is the directory that a command takes its files from.
type workTree struct {
	dir string
	// commit is nil if the directory has none, and if Git has failed. failure then says why.
	commit  *releaseapi.GitCommit
	failure error
}

// readWorkTree finds no commit outside a repository, and in one that tracks nothing in the directory.
func readWorkTree(ctx context.Context, dir string) workTree {
	commit, err := readCommit(ctx, dir)
	if err != nil && !errors.Is(err, git.ErrNoRepository) {
		return workTree{dir: dir, failure: err}
	}
	return workTree{dir: dir, commit: commit}
}

func readCommit(ctx context.Context, dir string) (*releaseapi.GitCommit, error) {
	head, err := git.Run(ctx, dir, "log", "-1", "--no-show-signature", "--format=%H %ct", "--ignore-missing", "HEAD", "--")
	if err != nil || head == "" {
		return nil, err
	}
	id, date, _ := strings.Cut(head, " ")
	seconds, err := strconv.ParseInt(date, 10, 64)
	commit := &releaseapi.GitCommit{ID: id, Time: time.Unix(seconds, 0).UTC()}
	if err != nil || !commit.IsValid() {
		return nil, fmt.Errorf("git log printed %q instead of a commit", head)
	}
	if tracked, err := git.Run(ctx, dir, "ls-tree", "--name-only", "HEAD"); err != nil || tracked == "" {
		return nil, err
	}
	edited, err := git.Run(ctx, dir, "status", "--porcelain", "--untracked-files=no", "--", ".")
	if err != nil {
		return nil, err
	}
	commit.Dirty = edited != ""
	return commit, nil
}

// warning is "" unless Git has failed.
func (w workTree) warning() string {
	if w.failure == nil {
		return ""
	}
	return stdio.Plain(warning.Incomplete.Textf("Git fails in %s, so its commit and its repository are neither recorded nor compared with the "+
		"deployed ones: %v", w.dir, w.failure))
}

// behind says how the checkout lacks the work of a deployed commit, or returns "". In a shallow clone the ancestry may decide nothing, and the
// dates do.
func (w workTree) behind(ctx context.Context, deployed *releaseapi.GitCommit) (relation string, err error) {
	const older = "is older than"
	if w.commit.ID == deployed.ID {
		return "", nil
	}
	succeeds := func(args ...string) bool {
		_, failed := git.Run(ctx, w.dir, args...)
		if !git.IsNo(failed) {
			err = cmp.Or(err, failed)
		}
		return failed == nil
	}
	isKnown := succeeds("rev-parse", "--verify", "--quiet", deployed.ID+"^{commit}")
	switch {
	case isKnown && succeeds("merge-base", "--is-ancestor", deployed.ID, w.commit.ID):
		return "", nil
	case isKnown && succeeds("merge-base", "--is-ancestor", w.commit.ID, deployed.ID):
		return older, nil
	case err != nil:
		return "", err
	}
	switch shallow, err := git.Run(ctx, w.dir, "rev-parse", "--is-shallow-repository"); {
	case err != nil:
		return "", err
	case shallow != "true":
		return "does not contain", nil
	case w.commit.Time.Before(deployed.Time):
		return older, nil
	}
	return "", nil
}

// knows reports whether the repository has a commit, which may be nil.
func (w workTree) knows(ctx context.Context, commit *releaseapi.GitCommit) bool {
	if w.commit == nil || !commit.IsValid() {
		return false
	}
	_, err := git.Run(ctx, w.dir, "rev-parse", "--verify", "--quiet", commit.ID+"^{commit}")
	return err == nil
}

// hasRewritten reports whether the checkout has replaced a commit, as an amend, a rebase or a squash does. Then it is not older than that
// commit, and no branch or tag has anything of the commit's history that the checkout lacks.
func (w workTree) hasRewritten(ctx context.Context, old *releaseapi.GitCommit) bool {
	lacking, unknown := git.Run(ctx, w.dir, "rev-list", "--count", old.ID, "--not", "HEAD", "--")
	abandoned, failed := git.Run(ctx, w.dir, "rev-list", "--count", old.ID, "--not", "HEAD", "--branches", "--tags", "--remotes", "--")
	_, isAncestor := git.Run(ctx, w.dir, "merge-base", "--is-ancestor", w.commit.ID, old.ID)
	return unknown == nil && failed == nil && lacking == abandoned && git.IsNo(isAncestor) && !w.commit.Time.Before(old.Time)
}

// recordCommit has the next revision record the commit of a directory, unless recordImages finds that its images have another.
func (t *target) recordCommit(ctx context.Context, std stdio.Streams, dir string) {
	if t.checkout.dir != dir {
		t.checkout = readWorkTree(ctx, dir)
		if text := t.checkout.warning(); text != "" {
			warning.Relayed.Printf(std.Out, "%s", text)
		}
	}
	t.releases.GitCommit = t.checkout.commit
}

// checkCommit follows the plan. It objects to images that are not those of the checkout's commit, and to a checkout that lacks the deployed commit.
func (c *Command) checkCommit(ctx context.Context, std stdio.Streams, d *deployment) error {
	if recorded := d.releases.GitCommit; recorded != nil && recorded.Checkout != nil {
		fmt.Fprintf(std.Out, "note: the revision records commit %s, which is that of its images; this checkout has %s\n", recorded, recorded.Checkout)
	}
	if d.images != nil && d.images.promotion != nil && d.images.promotion.doubt != "" {
		if err := c.objectTo(ctx, std, d, riskOtherCommit, d.images.promotion.doubt, "deploy this commit there first"); err != nil {
			return err
		}
	}
	own := d.checkout
	if own.commit == nil && !d.refusesOlderCommit || d.missing || d.preview != nil { // a preview's branch is often force-pushed
		return nil
	}
	revision, err := d.releases.Current(ctx, d.release)
	switch {
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err):
		return nil
	case err != nil:
		return fmt.Errorf("read the deployed commit: %w", err)
	}
	deployed := revision.Commit.OfCheckout()
	if !deployed.IsValid() || own.commit == nil && own.failure == nil {
		if d.refusesOlderCommit {
			warning.Incomplete.Printf(std.Out, "x-shoal.refuse_older_commit has no effect, because this directory or revision %d has no Git commit",
				revision.Revision)
		}
		return nil
	}
	relation, err := "", own.failure
	if err == nil {
		relation, err = own.behind(ctx, deployed)
	}
	other := fmt.Sprintf("%s of revision %d by %s", deployed, revision.Revision, revision.Sender)
	switch {
	case err != nil:
		return c.objectTo(ctx, std, d, riskOlderCommit, fmt.Sprintf("Git cannot tell whether this checkout contains commit %s: %v", other, err),
			"make Git work here")
	case relation != "":
		reason := fmt.Sprintf("this checkout has commit %s, which %s %s; the release reverts the work that it lacks", own.commit, relation, other)
		if d.id.Stage != "" || own.hasRewritten(ctx, deployed) { // a stage is there to try any branch
			return c.objectTo(ctx, std, d, riskOlderCommit, reason, "update the checkout")
		}
		return c.consent(ctx, std, riskOlderCommit, reason, "update the checkout; `peer undo` returns to an earlier revision")
	}
	return nil
}

// objectTo is for what many do on purpose, such as editing files in their pipeline. Only a project that asks for it is refused.
func (c *Command) objectTo(ctx context.Context, std stdio.Streams, d *deployment, risk, reason, remedy string) error {
	if d.refusesOlderCommit {
		return c.consent(ctx, std, risk, reason, remedy)
	}
	warning.Surprise.Printf(std.Out, "%s", stdio.Plain(reason))
	return nil
}
