package adminapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
)

// served answers a client's requests in memory.
type served struct{ http.Handler }

func (s served) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w.Result(), nil
}

// namedSetting lists one setting, and records the name of the last change.
type namedSetting struct{ listed, changed string }

func (s *namedSetting) List(context.Context) ([]Setting, error) {
	return []Setting{{Name: s.listed}}, nil
}

func (s *namedSetting) Set(_ context.Context, name, _ string, _ func(string)) error {
	s.changed = name
	return nil
}

// For 0.7: its client sends the former name of a setting, and its peers list that name.
func TestFormerNamesOfSettingsOnTheWire(t *testing.T) {
	for former, today := range map[string]string{
		"away-limit": "restart-grace-period", "backup-keep": "backup-retention", "past-age": "history-retention", "past-size": "history-max-size",
		"voters": "voters",
	} {
		peer, mux := &namedSetting{listed: former}, http.NewServeMux()
		handleStatusAndSettings(mux, Calls{Settings: peer})
		client := NewClientOver(served{mux})
		if err := client.Set(t.Context(), former, "5", func(string) {}); err != nil || peer.changed != today {
			t.Errorf("a change of %s changed %q: %v", former, peer.changed, err)
		}
		if list, err := client.Settings(t.Context()); err != nil || len(list) != 1 || list[0].Name != today {
			t.Errorf("%s is listed as %v: %v", former, list, err)
		}
	}
}
