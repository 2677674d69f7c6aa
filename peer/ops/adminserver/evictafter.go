package adminserver

import (
	"context"
	"fmt"
	"time"

	"shoal/internal/moment"
	"shoal/internal/rules/deadlines"
	"shoal/peer/ops/adminapi"
)

func (s Settings) evictAfter(ctx context.Context) (map[string]string, error) {
	after, err := s.Records.EvictAfter(ctx)
	return map[string]string{adminapi.SettingEvictAfter: after.String()}, err
}

func (s Settings) setEvictAfter(ctx context.Context, value string) error {
	after, err := moment.Duration(value)
	if err != nil || after < deadlines.Toleration || after%time.Second != 0 {
		return fmt.Errorf("%s must be a duration in whole seconds and at least %s, such as 1m, not %q",
			adminapi.SettingEvictAfter, deadlines.Toleration, value)
	}
	return s.Records.SetEvictAfter(ctx, after)
}
