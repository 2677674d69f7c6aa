package diagnose

import (
	"testing"

	"shoal/peer/diagnose/answer"
)

// TestKindsAreKnownToTheClient compares the kinds of a snapshot with the list from which `peer why` parses its arguments.
func TestKindsAreKnownToTheClient(t *testing.T) {
	for _, kind := range Kinds {
		if KindNamed(kind.Resource) != kind {
			t.Errorf("answer.Kinds lacks %s", kind.Name)
		}
	}
	if len(answer.Kinds) != len(Kinds) {
		t.Errorf("the client knows %d kinds, and a snapshot has %d", len(answer.Kinds), len(Kinds))
	}
}
