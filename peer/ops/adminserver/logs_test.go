package adminserver

import (
	"testing"
	"time"
)

func TestLogLimitValues(t *testing.T) {
	for value, want := range map[string]time.Duration{"7d": 168 * time.Hour, "1h": time.Hour, "off": 0, "-1h": -1, "7": -1, "0": -1, "": -1} {
		if got, err := parseLogAge(value); (err != nil) != (want < 0) || err == nil && got != want {
			t.Errorf("log-retention %q: %v, %v", value, got, err)
		}
	}
	for value, want := range map[string]int64{"1Gi": 1 << 30, "500MB": 500e6, "-1Gi": -1, "100": -1, "off": -1, "1e30": -1} {
		if got, err := parseLogSize(value); (err != nil) != (want < 0) || err == nil && got != want {
			t.Errorf("log-max-size %q: %v, %v", value, got, err)
		}
	}
}
