package preview

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation"
)

func TestNamespace(t *testing.T) {
	long := strings.Repeat("branch-", 30)
	seen := map[string]bool{}
	for _, names := range [][2]string{
		{"shop", "pr-42"}, {"shop", "PR-42"}, {"shop-pr", "42"}, {"shop", "feature/a"}, {"shop", "feature-a"}, {"shop", "修正"}, {"shop", "-"},
		{"shop", long + "a"}, {"shop", long + "b"}, {strings.Repeat("p", 63), "a"}, {strings.Repeat("p", 63), "b"},
	} {
		namespace := Namespace(names[0], names[1])
		label, _, _ := strings.Cut(Host(strings.Repeat("s", MaxPrefix), namespace, "example.net"), ".")
		if seen[namespace] || !MayBeNamespace(namespace) || len(validation.IsDNS1123Label(namespace))+len(validation.IsDNS1123Label(label)) > 0 {
			t.Errorf("%q has the namespace %q, which is taken or invalid", names, namespace)
		}
		seen[namespace] = true
	}
	// Clients and peers of all versions must agree.
	if got, want := Namespace("shop", "pr-42"), "shop-pr-42-y4uacmpv"; got != want {
		t.Errorf("the namespace is %s, want %s", got, want)
	}
}

func TestOwnsHost(t *testing.T) {
	for host, want := range map[string]bool{
		"web-ns.example.net": true, "a-b-ns.example.net": true,
		"": false, "ns.example.net": false, "-ns.example.net": false, "webns.example.net": false, "shop.example.com": false,
		"*.web-ns.example.net": false, "a.web-ns.example.net": false, "*.example.net": false, "web-ns.example.net.example.com": false,
	} {
		if OwnsHost(host, "ns", "example.net") != want {
			t.Errorf("OwnsHost(%q) is not %v", host, want)
		}
	}
	if OwnsHost("web-ns.", "ns", "") {
		t.Error("a preview has a hostname without a domain")
	}
}

func TestCheckName(t *testing.T) {
	for name, valid := range map[string]bool{
		"pr-42": true, "feature/Ä b": true, "": false, " ": false, "pr-42\r": false, "\xff": false, strings.Repeat("a", 256): false,
	} {
		if err := CheckName(name); (err == nil) != valid {
			t.Errorf("CheckName(%q): %v", name, err)
		}
	}
}
