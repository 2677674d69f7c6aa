package adminapi

import "shoal/peer/wire/setting"

// Settings lists the settings of this version, without values.
func Settings() (list []Setting) {
	for _, s := range setting.All() {
		list = append(list, Setting{Name: s.Name, Help: s.Help})
	}
	return list
}

// GracePeriodKey is the key of the setting restart-grace-period in Status.Settings. Scripts read it from `peer status -o json`, so it was not
// renamed with the setting.
const GracePeriodKey = "away-limit"
