package records

import (
	"testing"

	"shoal/peer/state/setting"
)

func TestRestoreSuspendsDNSNames(t *testing.T) {
	for _, c := range []struct{ key, value, want string }{
		{setting.DNSConfig.Key, `{"names":["example.test"],"owner":"us","changes":3}`, `{"suspended":["example.test"]}`},
		{
			setting.DNSStatus.Key, `{"hosts":{"192.0.2.1":{"node":"a"}},"names":{"example.test":{"managed":true}},"applied":3}`,
			`{"hosts":{"192.0.2.1":{"node":"a","restored":true}}}`,
		},
	} {
		if got := string(RestoredValue(c.key, []byte(c.value))); got != c.want {
			t.Errorf("%s is restored as %s, want %s", c.key, got, c.want)
		}
	}
}
