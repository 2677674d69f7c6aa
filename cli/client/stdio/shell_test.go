package stdio

import "testing"

func TestChain(t *testing.T) {
	for goos, want := range map[string]string{"linux": " a &&\n b &&\n c", "windows": " a; if ($?) {\n b; if ($?) {\n c } }"} {
		if got := Chain(goos, " ", "a", "b", "c"); got != want {
			t.Errorf("%s: %q, want %q", goos, got, want)
		}
	}
}
