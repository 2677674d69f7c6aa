package adminserver

import (
	"testing"

	"shoal/peer/ops/adminapi"
)

func TestEveryListedSettingCanBeSet(t *testing.T) {
	known := func(name string) (found bool) {
		defer func() { found = recover() != nil || found }() // a setter that reaches for the missing peer was found
		err := Settings{}.Set(t.Context(), name, "?", func(string) {})
		return err == nil || err.Error() != adminapi.UnknownSetting(name).Error()
	}
	if known("nonsense") {
		t.Fatal("an unknown setting counts as known")
	}
	for _, setting := range adminapi.Settings {
		if !known(setting.Name) {
			t.Errorf("peer set lists %s, but refuses it as unknown", setting.Name)
		}
	}
}
