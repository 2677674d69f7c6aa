package replvol

import "testing"

// For 0.7: it reads minCopies and unwrapsKeys.
func TestOfferSuitsTheLastRelease(t *testing.T) {
	for want, offer := range map[string]Offer{
		`{"room":7,"fileSystems":["ext4"],"freezes":true,"minCopies":true,"unwrapsKeys":true}`: {
			Room: 7, FileSystems: []string{"ext4"}, Freezes: true,
		},
		`{"room":0,"lacks":"no FUSE"}`: {Lacks: "no FUSE"},
	} {
		if got := offer.String(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
