package diskspace

import "testing"

func TestBasisOfASharedDisk(t *testing.T) {
	for _, c := range []struct {
		shared     string
		size, want int64
	}{{"", 1e12, 1e12}, {"true", 1e12, 10 << 30}, {"true", 600 << 20, 600 << 20}} {
		t.Setenv(SharedDiskVariable, c.shared)
		if got := Basis(c.size); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
