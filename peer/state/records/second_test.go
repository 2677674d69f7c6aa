package records

import (
	"strings"
	"testing"
	"time"

	"shoal/consensus/consensustest"
)

func TestParseSecond(t *testing.T) {
	for text, want := range map[string]string{
		"fd32::/64,fd96::/112":   "",
		"fd32::/64, fd96::1/112": "", // as users type it; the host bits are ignored
		"fd32::/64":              "names one CIDR",
		"fd32::/64,pods":         `"pods" is not a CIDR`,
		"fd32::/97,fd96::/112":   "not an IPv6 CIDR of /96 or larger",
		"10.0.0.0/8,fd96::/112":  "not an IPv6 CIDR of /96 or larger",
		"fd32::/64,10.96.0.0/16": "not an IPv6 CIDR between /64 and /120",
		"fd32::/64,fd96::/124":   "not an IPv6 CIDR between /64 and /120",
		"fd32::/64,fd32::/112":   "overlap",
	} {
		second, err := ParseSecond(text)
		if want == "" && (err != nil || second.String() != "fd32::/64,fd96::/112") || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, %v; want %q", text, second, err, want)
		}
	}
}

func FuzzParseSecond(f *testing.F) {
	for _, text := range []string{"fd32::/64,fd96::/112", ",", "::/0,::/64", "::ffff:1.2.3.4/96,fd96::/112"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		second, err := ParseSecond(text)
		if err != nil {
			return
		}
		if again, err := ParseSecond(second.String()); err != nil || again != second {
			t.Errorf("%q is read as %s, and that as %s, %v", text, second, again, err)
		}
	})
}

// Pods and Services have addresses in the CIDRs, so the CIDRs cannot change.
func TestSecondRangesStay(t *testing.T) {
	records := New(consensustest.NewHost(t, 1), time.Now)
	if second, err := records.Second(t.Context()); err != nil || second.IsValid() {
		t.Errorf("a new cluster has %s, %v", second, err)
	}
	first := LocalSecond()
	if _, err := ParseSecond(first.String()); err != nil {
		t.Error(err)
	}
	for range 2 {
		if err := records.SetSecond(t.Context(), first); err != nil {
			t.Fatal(err)
		}
	}
	if err := records.SetSecond(t.Context(), LocalSecond()); err == nil || !strings.Contains(err.Error(), first.String()) {
		t.Errorf("other ranges: %v", err)
	}
	if second, err := records.Second(t.Context()); err != nil || second != first {
		t.Errorf("the cluster has %s, %v", second, err)
	}
}
