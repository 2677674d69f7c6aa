package up

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/peer/wire/releaseapi"
)

// deploy has the cluster store variables and commit a revision with them, in one transaction.
func (s *variableStore) deploy(ctx context.Context, std stdio.Streams, values map[string]string, timeout time.Duration) error {
	if s.stage == load.Preview {
		return errors.New("each preview gets its variables with its next deployment: leave out --deploy; nothing was changed")
	}
	if slices.ContainsFunc(slices.Collect(maps.Values(values)), func(value string) bool { return !utf8.ValidString(value) }) {
		return errors.New("a value is not UTF-8: store it first, and then run `peer env set --deploy` alone; nothing was changed")
	}
	if err := s.checkOrigin(ctx, std); err != nil {
		return err
	}
	request := releaseapi.Request{
		Variables: &releaseapi.VariablesRequest{Set: values, Deploy: true}, TimeoutSeconds: int(min(timeout.Seconds(), math.MaxInt32)),
	}
	plan, err := s.releases.Plan(ctx, s.release, request)
	if err != nil {
		return s.stage.InError(err)
	}
	var text strings.Builder
	if plan.UpToDate {
		fmt.Fprintf(&text, "No changes to %s.\n", s)
	} else {
		fmt.Fprintf(&text, "Plan for %s:\n", s)
	}
	releases.PrintPlan(&text, plan)
	fmt.Fprint(std.Out, s.stage.InSuggestions(text.String()))
	if s.flags.DryRun {
		return nil
	}
	s.releases.Out = std.Out
	s.releases.JobTimeout = max(timeout, s.releases.JobTimeout)
	committed, err := s.releases.Commit(ctx, s.release, request, plan)
	if err != nil {
		return s.stage.InError(err)
	}
	releases.PrintNewWarnings(std.Out, plan, committed)
	if !committed.UpToDate {
		fmt.Fprintf(std.Out, "Committed revision %d; the cluster continues if this command is interrupted.\n", committed.Release.Revision)
	}
	release, err := s.releases.Wait(ctx, committed.Release, releases.PrintProgress(std.Out))
	switch {
	case errors.As(err, new(*releases.FailedError)):
		return s.stage.InError(err)
	case err == nil && !committed.UpToDate:
		releases.PrintGood(std.Out, release)
	}
	return err
}
