package records

import (
	"context"
	"time"

	"shoal/consensus"
)

// LogLimitsKey is exported for the guests' stream.
const LogLimitsKey = "/shoal/logs"

// LogLimits bound the log archive of each node. An Age of 0 is off.
type LogLimits struct {
	Age   time.Duration `json:"age"`
	Bytes int64         `json:"bytes"`
}

var defaultLogLimits = LogLimits{Age: 7 * 24 * time.Hour, Bytes: 1 << 30}

// LogLimits reads the settings log-retention and log-max-size from this host's replica.
func (r *Records) LogLimits(ctx context.Context) (LogLimits, error) {
	limits := defaultLogLimits
	_, err := r.read(ctx, LogLimitsKey, consensus.Local, &limits)
	return limits, err
}

// ChangeLogLimits alters the settings.
func (r *Records) ChangeLogLimits(ctx context.Context, alter func(*LogLimits)) error {
	return change(ctx, r, LogLimitsKey, func(limits *LogLimits) {
		if limits.Bytes == 0 {
			*limits = defaultLogLimits
		}
		alter(limits)
	})
}
