package client

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"shoal/cli/client/connect"
	"shoal/internal/moment"
	"shoal/peer/diagnose/answer"
)

// Moment reads one by this machine's clock and zone, and writes it as the API takes it.
func Moment(flag, text string) (string, error) {
	at, err := moment.Parse(text, time.Now())
	if err != nil {
		return "", fmt.Errorf("%s %w", flag, err)
	}
	return at.UTC().Format(time.RFC3339Nano), nil
}

// Ask sends a request to the web UI's API group.
func Ask(ctx context.Context, c *connect.Cluster, method, resource string, query url.Values, result any) error {
	return c.Ask(ctx, method, answer.Path+resource+"?"+query.Encode(), result)
}
