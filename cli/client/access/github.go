package access

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientauthentication "k8s.io/client-go/pkg/apis/clientauthentication/v1"

	"shoal/cli/client/stdio"
	"shoal/internal/sleep"
)

const (
	pluginAPI = "client.authentication.k8s.io/v1"

	// GitHub sets these variables in a job that may request tokens.
	requestURLVariable   = "ACTIONS_ID_TOKEN_REQUEST_URL"
	requestTokenVariable = "ACTIONS_ID_TOKEN_REQUEST_TOKEN"

	tokenAttempts = 4
	tokenPause    = 500 * time.Millisecond
	tokenTimeout  = 15 * time.Second
)

type tokenCommand struct {
	Audience string `help:"The audience that the cluster expects in the token." default:"shoal"`
}

// Help implements kong.HelpProvider.
func (*tokenCommand) Help() string {
	return "The kubeconfig of 'peer access add --auth github' runs this command. GitHub's tokens expire after five minutes, so the client runs the " +
		"command again during a long deployment. The job needs the permission id-token: write.\n\n\tpeer access github-token --audience shoal"
}

// Run prints an ExecCredential.
func (c *tokenCommand) Run(ctx context.Context, std stdio.Streams) error {
	bearer := os.Getenv(requestTokenVariable)
	address, err := url.Parse(os.Getenv(requestURLVariable))
	if err != nil || address.Host == "" || bearer == "" {
		return fmt.Errorf("%s or %s is not set: this kubeconfig works only in a GitHub Actions job with the permission `id-token: write`, "+
			"which pull requests from forks do not get", requestURLVariable, requestTokenVariable)
	}
	query := address.Query()
	query.Set("audience", c.Audience)
	address.RawQuery = query.Encode()
	token, temporary, err := requestToken(ctx, address.String(), bearer)
	for attempt := 1; temporary && attempt < tokenAttempts && sleep.For(ctx, time.Duration(attempt)*tokenPause) == nil; attempt++ {
		token, temporary, err = requestToken(ctx, address.String(), bearer)
	}
	if err != nil {
		return fmt.Errorf("request GitHub's OIDC token: %w", err)
	}
	renewal, err := renewalOf(token, time.Now())
	if err != nil {
		return err
	}
	return json.NewEncoder(std.Out).Encode(clientauthentication.ExecCredential{
		TypeMeta: metav1.TypeMeta{APIVersion: pluginAPI, Kind: "ExecCredential"},
		Status:   &clientauthentication.ExecCredentialStatus{Token: token, ExpirationTimestamp: new(metav1.NewTime(renewal))},
	})
}

func requestToken(ctx context.Context, address, bearer string) (token string, temporary bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return "", false, err
	}
	request.Header.Set("Authorization", "Bearer "+bearer)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", true, errors.Unwrap(err) // without the URL
	}
	defer response.Body.Close()
	if code := response.StatusCode; code != http.StatusOK {
		return "", code >= http.StatusInternalServerError || code == http.StatusTooManyRequests, errors.New("the response is " + response.Status)
	}
	var body struct {
		Value string `json:"value"`
	}
	if json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&body) != nil || body.Value == "" {
		return "", false, errors.New("the response has no token")
	}
	return body.Value, false, nil
}

// renewalOf returns when the client should replace a new token: after half of its lifetime, so that no request carries a token that is about
// to expire. The lifetime comes from the claims alone, because the runner's clock may be wrong.
func renewalOf(token string, now time.Time) (time.Time, error) {
	var claims struct {
		Issued  float64 `json:"iat"`
		Expires float64 `json:"exp"`
	}
	_, rest, _ := strings.Cut(token, ".")
	encoded, _, _ := strings.Cut(rest, ".")
	payload, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || json.Unmarshal(payload, &claims) != nil || claims.Issued <= 0 || claims.Expires <= claims.Issued {
		return time.Time{}, errors.New("GitHub's response is not a JWT with the claims iat and exp")
	}
	return now.Add(time.Duration(min(claims.Expires-claims.Issued, time.Hour.Seconds()) / 2 * float64(time.Second))), nil
}
