package guest

import "testing"

func TestNamespacesSelect(t *testing.T) {
	opted, plain := map[string]string{"shoal.io/guests": "true"}, map[string]string{"team": "a"}
	if zero := (Namespaces{}); !zero.Selects(opted) || zero.Selects(plain) || zero.String() != DefaultNamespaces {
		t.Error("the zero value is not the default")
	}
	for text, want := range map[string][2]bool{
		DefaultNamespaces: {true, false}, "": {true, true}, " * ": {true, true}, "off": {}, "team in (a, b)": {false, true}, "a b": {}, "=x": {},
	} {
		setting, err := ParseNamespaces(text)
		if invalid := text == "a b" || text == "=x"; invalid != (err != nil) {
			t.Errorf("%q: %v", text, err)
		}
		stored, err := ParseNamespaces(setting.String())
		if got := [2]bool{stored.Selects(opted), stored.Selects(plain)}; got != want || err != nil {
			t.Errorf("%q selects %v: %v", text, got, err)
		}
	}
}

func TestMaySet(t *testing.T) {
	for key, want := range map[string]bool{
		"rack": true, "shoal.io": true, "notshoal.io/x": true, "kubernetes.io/arch": true,
		"node.kubernetes.io/exclude-from-external-load-balancers": true,
		Label: false, "copy.shoal.io/v": false, "node-role.kubernetes.io/worker": false,
		"a.node-restriction.kubernetes.io/pci": false, "k8s.io/x": false,
	} {
		if MaySet(key) != want {
			t.Errorf("%s: want %t", key, want)
		}
	}
}
