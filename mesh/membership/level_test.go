package membership

import (
	"maps"
	"strconv"
	"testing"

	"shoal/internal/rules/protocol"
)

func TestLevels(t *testing.T) {
	oldest := decodeTags(map[string]string{"lv": strconv.Itoa(int(protocol.Oldest))})
	current := decodeTags(Tags{Level: protocol.Current}.encode("current"))
	got := Levels([]Member{
		{Name: "unannounced", Tags: decodeTags(map[string]string{"registry": "true"})},
		{Name: "oldest", Tags: oldest},
		{Name: "current", Tags: current},
		{Name: "down", Status: Failed, Tags: oldest},
		{Name: "down", Tags: current},
		{Name: "left", Status: Left},
		{Name: "removed", Status: Failed, Removed: true},
		{Name: "guest", Guest: true},
	})
	want := protocol.Peers{"unannounced": 0, "oldest": protocol.Oldest, "current": protocol.Current, "down": protocol.Oldest}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
