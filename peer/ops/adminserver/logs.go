package adminserver

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/moment"
	"shoal/peer/ops/adminapi"
	"shoal/peer/state/records"
)

// minLogSize holds one log file of a container before it is compressed.
const minLogSize = 16 << 20

func (s Settings) logLimits(ctx context.Context) (map[string]string, error) {
	limits, err := s.Records.LogLimits(ctx)
	return map[string]string{
		adminapi.SettingLogAge:  retentionText(limits.Age),
		adminapi.SettingLogSize: resource.NewQuantity(limits.Bytes, resource.BinarySI).String(),
	}, err
}

// retentionText writes whole days as days. It is empty for 0.
func retentionText(age time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case age <= 0:
		return ""
	case age%day == 0:
		return fmt.Sprint(int(age/day), "d")
	}
	return age.String()
}

// parseLogAge refuses 0, which elsewhere means "keep forever" and here would delete the archive.
func parseLogAge(value string) (time.Duration, error) {
	age, err := moment.Duration(value)
	if value != off && (err != nil || age == 0) {
		return 0, fmt.Errorf("%s must be a duration such as 7d or 36h, or off, not %q", adminapi.SettingLogAge, value)
	}
	return age, nil
}

func parseLogSize(value string) (int64, error) {
	size, err := resource.ParseQuantity(strings.TrimSuffix(value, "B"))
	if err != nil || size.CmpInt64(minLogSize) < 0 || size.CmpInt64(math.MaxInt64) > 0 {
		return 0, fmt.Errorf("%s must be a size of at least %dMi, such as 2Gi, not %q", adminapi.SettingLogSize, minLogSize>>20, value)
	}
	return size.Value(), nil
}

func (s Settings) setLogLimit(ctx context.Context, name, value string) error {
	if name == adminapi.SettingLogAge {
		age, err := parseLogAge(value)
		if err != nil {
			return err
		}
		return s.Records.ChangeLogLimits(ctx, func(limits *records.LogLimits) { limits.Age = age })
	}
	size, err := parseLogSize(value)
	if err != nil {
		return err
	}
	return s.Records.ChangeLogLimits(ctx, func(limits *records.LogLimits) { limits.Bytes = size })
}
