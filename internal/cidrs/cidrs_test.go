package cidrs

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

var (
	pods     = netip.MustParsePrefix("10.32.0.0/12")
	services = netip.MustParsePrefix("10.96.0.0/16")
)

func usesOf(prefixes string) (uses []Use) {
	for text := range strings.FieldsSeq(prefixes) {
		uses = append(uses, Use{Prefix: netip.MustParsePrefix(text), What: text})
	}
	return uses
}

func TestCollision(t *testing.T) {
	for prefix, want := range map[string]bool{
		"0.0.0.0/0": false, "0.0.0.0/1": false, "128.0.0.0/1": false, "10.0.0.0/8": false, "10.48.0.0/24": false, "fd32::/64": false,
		"10.31.255.255/32": false, "10.47.255.255/32": true, "10.40.7.0/24": true, "10.32.0.0/12": true, "10.0.0.0/10": true,
	} {
		if _, got := Collision(pods, usesOf(prefix)); got != want {
			t.Errorf("%s collides: %t", prefix, got)
		}
		if _, got := Collision(netip.Prefix{}, usesOf(prefix)); got {
			t.Errorf("%s collides with an unknown CIDR", prefix)
		}
	}
}

func TestFree(t *testing.T) {
	var scattered string
	for second := 0; second < 256; second += 16 {
		scattered += fmt.Sprintf("10.%d.0.1/32 ", second)
	}
	for uses, want := range map[string]string{
		"192.168.77.0/24 10.77.0.0/24 0.0.0.0/0": "10.32.0.0/12 true",
		"10.40.1.0/24":                           "10.48.0.0/12 true",
		"10.32.0.0/11 10.64.0.0/11":              "10.112.0.0/12 true",
		"10.32.0.0/11 10.64.0.0/10 10.128.0.0/9": "10.0.0.0/12 true",
		scattered:                                "10.40.0.0/13 true",
		"10.0.0.0/9 10.128.0.0/9":                "10.32.0.0/12 false",
	} {
		if got := fmt.Sprint(Free(pods, services, usesOf(uses))); got != want {
			t.Errorf("beside %s: %s, want %s", uses, got, want)
		}
	}
}

func TestCollisionOfIPv6(t *testing.T) {
	for prefix, want := range map[string]bool{
		"::/0": false, "fc00::/7": false, "fd32::/48": false, "fd32:0:0:1::/64": false, "10.32.0.0/12": false,
		"fd32::/64": true, "fd32::53/128": true,
	} {
		if _, got := Collision(netip.MustParsePrefix("fd32::/64"), usesOf(prefix)); got != want {
			t.Errorf("%s collides: %t", prefix, got)
		}
	}
}

func TestChoose(t *testing.T) {
	services := netip.MustParsePrefix("10.96.0.0/16")
	for _, c := range []struct {
		uses  string
		given bool
		want  string
	}{
		{"10.42.0.0/23", false, "10.48.0.0/12 10.96.0.0/16"},              // a home network: k3s-io/k3s#588
		{"10.42.0.0/16 10.42.0.2/32", false, "10.48.0.0/12 10.96.0.0/16"}, // a VPC with its DNS server: k3s-io/k3s#3451
		{"10.96.0.10/32 192.168.0.0/24", false, "10.32.0.0/12 10.97.0.0/16"},
		{"10.42.0.0/23 10.96.0.10/32", true, "10.32.0.0/12 10.96.0.0/16"},
	} {
		chosenPods, chosenServices := Choose(pods, services, c.given, c.given, usesOf(c.uses))
		if got := chosenPods.String() + " " + chosenServices.String(); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
