package units

import "testing"

func TestSize(t *testing.T) {
	for text, want := range map[string]string{
		"10Gi": "10Gi", "5GB": "5G", "5gb": "5G", "1g": "1G", " 2.5 gib ": "2560Mi", "500MB": "500M", "512MiB": "512Mi", "64KB": "64k",
		"64kib": "64Ki", "20": "20", "20B": "20", "1e3": "1e3", "512m": "512m",
		"": "", "large": "", "-1Gi": "", "Gi": "", "1.2.3G": "", "1e-999999999": "", "5 GBit": "", "1,5GB": "",
	} {
		if size, err := Size(text); (err != nil) != (want == "") || err == nil && size.String() != want {
			t.Errorf("%q is %s, %v; want %q", text, &size, err, want)
		}
	}
}

func FuzzSize(f *testing.F) {
	for _, seed := range []string{"10Gi", "2.5 gib", "1e3", "9999999999999999999999Pi"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if size, err := Size(text); err == nil && size.Sign() < 0 {
			t.Errorf("%q is %s", text, &size)
		}
	})
}
