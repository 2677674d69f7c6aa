package replvol

import (
	"encoding/json"
	"strings"
	"testing"
)

// For 0.7: without "countsIO", its peer reports no I/O metrics, and does not notice that the server hangs.
func TestHelloSaysThatIOIsCounted(t *testing.T) {
	if text, err := json.Marshal(Config{}.hello()); err != nil || !strings.Contains(string(text), `"countsIO":true`) {
		t.Errorf("%s, %v", text, err)
	}
}
