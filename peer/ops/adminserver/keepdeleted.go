package adminserver

import (
	"context"
	"fmt"
	"strings"
	"time"

	"shoal/internal/moment"
	"shoal/peer/ops/adminapi"
	"shoal/peer/state/kept"
)

func (s Settings) keepDeleted(ctx context.Context) (map[string]string, error) {
	keep, err := s.Records.KeepDeleted(ctx)
	if err != nil || keep == 0 {
		return nil, err
	}
	text := keep.String()
	if keep%time.Hour == 0 {
		text = strings.TrimSuffix(text, "0m0s")
	}
	return map[string]string{adminapi.SettingKeepDeleted: text}, nil
}

func (s Settings) setKeepDeleted(ctx context.Context, value string, progress func(string)) error {
	var keep time.Duration
	if value != off {
		var err error
		if keep, err = moment.Duration(value); err != nil {
			return fmt.Errorf("%s must be a duration such as 24h or 7d, or off, not %q", adminapi.SettingKeepDeleted, value)
		}
	}
	if err := s.Records.SetKeepDeleted(ctx, keep); err != nil {
		return err
	}
	if keep == 0 {
		return kept.Drop(ctx, s.Host, func(kept.Secret) bool { return true })
	}
	past, err := s.Records.Past(ctx)
	if err == nil && past.Age < keep {
		progress(fmt.Sprintf("peer undo also needs the history, and %s is shorter than this", adminapi.SettingPastAge))
	}
	return err
}
