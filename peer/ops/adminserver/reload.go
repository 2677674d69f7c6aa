package adminserver

import (
	"context"
	"fmt"
	"strings"

	"shoal/peer/ops/adminapi"
)

func (s Settings) reload(ctx context.Context) (map[string]string, error) {
	enabled, err := s.Records.ReloadEnabled(ctx)
	if err != nil || !enabled {
		return nil, err
	}
	return map[string]string{adminapi.SettingReload: "on"}, nil
}

func (s Settings) setReload(ctx context.Context, value string) error {
	if value != off && !strings.EqualFold(value, "on") {
		return fmt.Errorf("%s must be on or off, not %q", adminapi.SettingReload, value)
	}
	return s.Records.EnableReload(ctx, value != off)
}
