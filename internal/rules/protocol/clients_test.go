package protocol

import (
	"fmt"
	"regexp"
	"testing"
)

func TestRefuseApartAcceptsOnlyNeighbours(t *testing.T) {
	for other, accepted := range map[Level]bool{0: false, Oldest - 1: false, Oldest: true, Current: true, Current + 1: true, Current + 2: false} {
		asClient, asPeer := RefuseApart(other, Current), RefuseApart(Current, other)
		if (asClient == nil) != accepted || (asPeer == nil) != accepted {
			t.Errorf("level %d as the client: %v; as the peer: %v", other, asClient, asPeer)
		}
	}
}

// TestRefuseApartLeadsToAnAcceptedPair does what each message says. An upgrade of the cluster must skip no release.
func TestRefuseApartLeadsToAnAcceptedPair(t *testing.T) {
	advice := regexp.MustCompile("Upgrade the (client|cluster) to 0\\.(\\d+).*`peer (version|upgrade)`.*Nothing was changed$")
	for _, test := range []struct {
		client, peer Level
		want         []string
	}{
		{0, Current, []string{"client " + Current.Decimal()}},
		{Current, Current + 3, []string{"client " + (Current + 3).Decimal()}},
		{Current, 0, []string{"cluster " + Oldest.Decimal()}},
		{Current + 3, Current, []string{"cluster " + (Current + 1).Decimal(), "cluster " + (Current + 2).Decimal()}},
	} {
		var steps []string
		for client, peer := test.client, test.peer; RefuseApart(client, peer) != nil && len(steps) < 5; {
			match := advice.FindStringSubmatch(RefuseApart(client, peer).Error())
			if match == nil {
				t.Fatalf("no advice in %q", RefuseApart(client, peer))
			}
			steps = append(steps, match[1]+" "+match[2])
			if match[1] == "client" {
				client = ParseLevel(match[2])
			} else {
				peer = ParseLevel(match[2])
			}
		}
		if fmt.Sprint(steps) != fmt.Sprint(test.want) {
			t.Errorf("client %d, peer %d: the steps are %q, want %q", test.client, test.peer, steps, test.want)
		}
	}
}

func TestParseLevel(t *testing.T) {
	for text, want := range map[string]Level{"8": 8, "12": 12, "": 0, "0.8": 0, "-1": 0, "65544": 0} {
		if got := ParseLevel(text); got != want {
			t.Errorf("%q is level %d, want %d", text, got, want)
		}
	}
}
