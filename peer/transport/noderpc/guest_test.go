package noderpc

import (
	"encoding/json"
	"testing"
)

// For 0.7: it reads the field.
func TestAnnouncementSuitsTheLastRelease(t *testing.T) {
	if text, err := json.Marshal(GuestRestarting{Restarting: true}); err != nil || string(text) != `{"restarting":true}` {
		t.Errorf("the announcement is %s (%v)", text, err)
	}
}
