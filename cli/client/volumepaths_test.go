package client

import (
	"strings"
	"testing"
)

func TestEmptyArgumentReplacesNoData(t *testing.T) {
	t.Chdir(t.TempDir())
	for line, want := range map[string]string{
		"volume,import,./data,,--replace":     "is empty",
		"volume,import,./data,--replace,-n,":  "is empty",
		"volume,export,./data,,--force":       "is empty",
		"volume,export,./data,--force,-p,":    "is empty",
		"compose,displaced,web,--restore,":    "is empty",
		"compose,displaced,web,,--restore,id": "is empty",
		"volume,import,./data,--replace":      "needs its Compose project",
		"volume,export,./data,a.tar,-n,":      "needs its Compose project",
	} {
		if _, err := runClient(t, strings.Split(line, ",")...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}
