package cli

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"shoal/cli/client/connect"
	"shoal/internal/moment"
	"shoal/peer/diagnose"
)

// momentOf reads one by this machine's clock and zone, and writes it as the API takes it.
func momentOf(flag, text string) (string, error) {
	at, err := moment.Parse(text, time.Now())
	if err != nil {
		return "", fmt.Errorf("%s %w", flag, err)
	}
	return at.UTC().Format(time.RFC3339Nano), nil
}

// ask sends a request to the web UI's API group.
func ask(ctx context.Context, c *connect.Cluster, method, resource string, query url.Values, result any) error {
	return c.Ask(ctx, method, diagnose.Path+resource+"?"+query.Encode(), result)
}
