package config

import (
	"os"
	"testing"
)

func TestPublicAddress(t *testing.T) {
	const none, refused = "invalid IP", "refused"
	for _, c := range []struct{ flag, saved, want string }{
		{"", "", none}, {"", "203.0.113.7\n", "203.0.113.7"}, {"203.0.113.8", "203.0.113.7", "203.0.113.8"}, {"none", "203.0.113.7", none},
		{"", "rubbish", refused}, {"example.com", "", refused}, {"127.0.0.1", "", refused}, {"2001:db8::1", "", refused},
	} {
		config := Config{DataDir: t.TempDir(), PublicAddress: c.flag}
		if c.saved != "" {
			if err := os.WriteFile(config.Dir().PublicAddress(), []byte(c.saved), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		address, err := config.Public()
		got := address.String()
		if err != nil {
			got = refused
		}
		if got != c.want {
			t.Errorf("%+v: %s, %v", c, address, err)
		}
	}
}
