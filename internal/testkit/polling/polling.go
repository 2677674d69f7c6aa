// Package polling lets tests wait for a condition by polling instead of sleeping for a fixed time.
package polling

import (
	"context"
	"fmt"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

// longestRest is the most that a costly look is followed by.
const longestRest = time.Second

// Until calls check every so often until it has no complaint, and rests twice as long as it took: looking must not take the processor from
// what is waited for. After the limit, with which the context of check ends, the test fails at once, with what was waited for and the last
// complaint. If the limit has cut the last look short, the one before is told too: the last may know nothing but that time is over.
func Until(t testing.TB, every, limit time.Duration, what string, check func(ctx context.Context) error) {
	t.Helper()
	var complaint, before error
	ctx := context.WithoutCancel(t.Context()) // cleanups wait as well
	err := wait.PollUntilContextTimeout(ctx, every, limit, true, func(ctx context.Context) (bool, error) {
		begun := time.Now()
		if complaint = check(ctx); complaint == nil {
			return true, nil
		}
		if end, _ := ctx.Deadline(); time.Now().Before(end) {
			before = complaint
		} else if before != nil && before.Error() != complaint.Error() {
			complaint = fmt.Errorf("%w; at the limit: %w", before, complaint)
		}
		if rest := min(2*time.Since(begun), longestRest); rest > every {
			select {
			case <-ctx.Done():
			case <-time.After(rest):
			}
		}
		return false, nil
	})
	if err != nil {
		t.Fatalf("%s: not within %s: %v", what, limit, complaint)
	}
}

// Throughout calls check every so often for as long as span, and fails the test at once at its first complaint. It is for what must not
// happen: there is nothing to wait for then but time.
func Throughout(t testing.TB, every, span time.Duration, what string, check func() error) {
	t.Helper()
	err := wait.PollUntilContextTimeout(t.Context(), every, span, true, func(context.Context) (bool, error) { return false, check() })
	if !wait.Interrupted(err) {
		t.Fatalf("%s: %v", what, err)
	}
}
