package issued

import (
	"reflect"
	"testing"
	"time"
)

func hours(user string, signed, expires int, groups ...string) Certificate {
	at := func(hour int) time.Time { return time.Date(2027, 1, 1, hour, 0, 0, 0, time.UTC) }
	return Certificate{User: user, Groups: groups, Signed: at(signed), Expires: at(expires)}
}

func TestAddKeepsWhatStillGrantsAccess(t *testing.T) {
	long, grouped, added := hours("anna", 0, 100), hours("anna", 0, 8, "devs"), hours("anna", 5, 13)
	got := List{long, hours("anna", 1, 9), grouped, hours("ben", 0, 4), hours("cleo", 0, 6)}.Add(added)
	if want := (List{long, grouped, hours("cleo", 0, 6), added}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func FuzzParse(f *testing.F) {
	text, _ := List{hours("no", 0, 1, "1e3")}.Text()
	for _, seed := range []string{text, "", "[{user: a}]", "anna: 1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		list, err := Parse(text)
		if err != nil {
			return
		}
		written, err := list.Text()
		if err != nil {
			return // a time that JSON cannot represent
		}
		if again, err := Parse(written); err != nil || len(again) != len(list) {
			t.Errorf("%q was written as %q: %v", text, written, err)
		}
	})
}
