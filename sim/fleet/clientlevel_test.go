package fleet

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal/internal/rules/protocol"
	"shoal/internal/sleep"
	"shoal/peer/wire/levelcheck"
)

func TestPeerRefusesAClientThatIsTwoReleasesNewer(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		f := Open(dir, 1, peerLog)
		defer f.Close()
		if err := f.Grow(ctx, 1); err != nil {
			t.Fatal(err)
		}
		client, err := f.Client(f.Machines()[0])
		if err != nil {
			t.Fatal(err)
		}
		defer closeIdle(client)
		get := func(path string, level protocol.Level) (string, error) {
			body, err := client.CoreV1().RESTClient().Get().AbsPath(path).SetHeader(levelcheck.Header, level.Decimal()).DoRaw(ctx)
			return string(body), err
		}
		for _, path := range []string{"/api/v1/namespaces", "/shoal-admin/v1/probe"} {
			if err := sleep.Until(ctx, sleep.Poll{Every: time.Second, Timeout: time.Minute}, func() (string, error) {
				body, err := get(path, protocol.Current+1)
				return sleep.Unless(err == nil, fmt.Sprint(err, body)), nil
			}); err != nil {
				t.Errorf("%s, for the next release: %v", path, err)
			}
			body, err := get(path, protocol.Current+2)
			if err == nil || !strings.Contains(body, "Upgrade the cluster to "+(protocol.Current+1).String()) {
				t.Errorf("%s, for the release after it: %v: %s", path, err, body)
			}
		}
	})
}
