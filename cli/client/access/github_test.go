package access

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientauthentication "k8s.io/client-go/pkg/apis/clientauthentication/v1"

	"shoal/cli/client/stdio"
)

func jwtOf(claims string) string {
	return "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".c2ln"
}

func TestGitHubToken(t *testing.T) {
	token := jwtOf(`{"iat": 1000, "exp": 1300}`)
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer of-the-job":
			w.WriteHeader(http.StatusUnauthorized)
		case requests.Add(1) == 1:
			w.WriteHeader(http.StatusServiceUnavailable)
		case r.FormValue("api-version") == "2.0" && r.FormValue("audience") == "a&b":
			fmt.Fprintf(w, `{"value": %q}`, token)
		}
	}))
	defer server.Close()
	run := func(bearer, audience string) (string, error) {
		t.Setenv(requestURLVariable, server.URL+"/token?api-version=2.0")
		t.Setenv(requestTokenVariable, bearer)
		var out bytes.Buffer
		err := (&tokenCommand{Audience: audience}).Run(t.Context(), stdio.Streams{Out: &out})
		return out.String(), err
	}
	out, err := run("of-the-job", "a&b")
	var credential clientauthentication.ExecCredential
	if err != nil || json.Unmarshal([]byte(out), &credential) != nil || credential.Status.Token != token || credential.APIVersion != pluginAPI ||
		credential.Status.ExpirationTimestamp == nil {
		t.Fatalf("%v: %s", err, out)
	}
	for bearer, want := range map[string]string{"": "id-token: write", "of-another-job": "401", "of-the-job": "has no token"} {
		if out, err := run(bearer, "shoal"); out != "" || !strings.Contains(fmt.Sprint(err), want) || strings.Contains(fmt.Sprint(err), "of-") {
			t.Errorf("with %q: got %v and %q, want %q", bearer, err, out, want)
		}
	}
}

// FuzzRenewal: a token is replaced well before its five minutes are over, also if the runner's clock is wrong.
func FuzzRenewal(f *testing.F) {
	const usual = `{"iat": 1000, "exp": 1300}`
	for _, claims := range []string{usual, `{"exp": 1300}`, `{"iat": 1, "exp": 1e300}`, `[]`, ``} {
		f.Add(claims)
	}
	f.Fuzz(func(t *testing.T, claims string) {
		renewal, err := renewalOf(jwtOf(claims), day(1))
		wait := renewal.Sub(day(1))
		if claims == usual && wait != 150*time.Second || err == nil && (wait < 0 || wait > time.Hour) {
			t.Errorf("%s is renewed after %s: %v", claims, wait, err)
		}
	})
}
