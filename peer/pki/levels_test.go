package pki

import (
	"strings"
	"testing"

	"shoal/internal/rules/protocol"
)

func TestJoinNeedsANeighboringRelease(t *testing.T) {
	for name, c := range map[string]struct {
		level   protocol.Level
		version string
		want    string
	}{
		"0.6":                {0, "5825ebf", "install " + protocol.Current.String() + " on this host"},
		"0.7":                {0, "e87ba6d", ""},
		"this release":       {protocol.Current, "dev", ""},
		"the next release":   {protocol.Current + 1, "dev", ""},
		"the one after that": {protocol.Current + 2, "dev", "Upgrade to " + (protocol.Current + 1).String() + " first"},
	} {
		t.Run(name, func(t *testing.T) {
			d := newJoinFixture(t, noon)
			d.levels = protocol.Peers{"founder": protocol.Current}
			joiner, _ := d.newJoiner(t, "second")
			request, err := joiner.request(nil)
			if err != nil {
				t.Fatal(err)
			}
			request.Level, request.Version = c.level, c.version
			_, err = d.server.admit(t.Context(), request, joiner.Addresses[0])
			_, registered := d.peers["second"]
			if registered != (c.want == "") || (err == nil) != registered || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("registered: %t, error: %v, want %q", registered, err, c.want)
			}
		})
	}
}
