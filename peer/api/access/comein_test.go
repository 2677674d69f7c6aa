package access_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/internal/testkit/polling"
	"shoal/peer/apps/autodeploy"
	"shoal/peer/pki"
	"shoal/peer/pki/issued"
	"shoal/peer/pki/kube"
)

// heard collects the warnings of responses.
type heard struct {
	mu    sync.Mutex
	texts []string
}

// HandleWarningHeader implements rest.WarningHandler.
func (h *heard) HandleWarningHeader(_ int, _, text string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.texts = append(h.texts, text)
}

// whoAmI asks the API for the client's identity. The error is upstream's, plus the reason from the response's warning.
func whoAmI(t *testing.T, config *rest.Config) (authenticationv1.UserInfo, error) {
	t.Helper()
	warnings := &heard{}
	config = rest.CopyConfig(config)
	config.WarningHandler = warnings
	client := must(kubernetes.NewForConfig(config))(t)
	who, err := client.AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return authenticationv1.UserInfo{}, fmt.Errorf("%w: %s", err, strings.Join(warnings.texts, "; "))
	}
	return who.Status.UserInfo, nil
}

// withToken is a client that has nothing but a token.
func withToken(t *testing.T, token string) *rest.Config {
	t.Helper()
	config := must(shared.Remote(""))(t)
	config.BearerToken = token
	return config
}

// wantRefused expects 401 with each text in the reason.
func wantRefused(t *testing.T, config *rest.Config, texts ...string) {
	t.Helper()
	who, err := whoAmI(t, config)
	if !apierrors.IsUnauthorized(err) {
		t.Errorf("got %s, %v, want Unauthorized", who.Username, err)
		return
	}
	wantTexts(t, err.Error(), texts...)
}

// setting writes a ConfigMap of kube-system, which is deleted at the end of the test.
func setting(t *testing.T, client kubernetes.Interface, name, key, text string) error {
	t.Helper()
	objects := client.CoreV1().ConfigMaps(metav1.NamespaceSystem)
	object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string]string{key: text}}
	_, err := objects.Create(t.Context(), object, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		_, err = objects.Update(t.Context(), object, metav1.UpdateOptions{})
		return err
	}
	if err == nil {
		t.Cleanup(func() {
			if err := objects.Delete(context.Background(), name, metav1.DeleteOptions{}); err != nil {
				t.Error(err)
			}
		})
	}
	return err
}

// TestRevokedUsers revokes a user's certificate. Its watches end, while other users and the user's next certificate keep working.
func TestRevokedUsers(t *testing.T) {
	lost, other := must(shared.Remote("rita", "system:masters"))(t), must(shared.Remote("rosa"))(t)
	if who, err := whoAmI(t, lost); err != nil || who.Username != "rita" {
		t.Fatalf("%v, %v", who, err)
	}
	began := must(must(kubernetes.NewForConfig(lost))(t).CoreV1().Namespaces().Watch(t.Context(),
		metav1.ListOptions{FieldSelector: "metadata.name=none"}))(t)
	defer began.Stop()
	since := time.Now().Truncate(time.Second).Add(time.Second)
	text := must(pki.Revocations{}.Revoke("rita", since).Text())(t)
	if err := setting(t, admin, pki.RevocationsName, pki.RevocationsKey, text); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		if _, err := whoAmI(t, lost); !apierrors.IsUnauthorized(err) {
			return fmt.Errorf("got %v, want Unauthorized", err)
		}
		return nil
	})
	wantRefused(t, lost, `user "rita"`, "revoked")
	select {
	case <-began.ResultChan():
	case <-time.After(10 * time.Second): // wall time: well below the interval of the periodic check
		t.Error("a watch goes on")
	}
	if _, err := whoAmI(t, other); err != nil {
		t.Errorf("another user: %v", err)
	}
	time.Sleep(time.Until(since)) // wall time: a new certificate must be younger than the revocation
	if _, err := whoAmI(t, must(shared.Remote("rita"))(t)); err != nil {
		t.Errorf("a new certificate: %v", err)
	}
}

const configHead = "apiVersion: apiserver.config.k8s.io/v1\n"

func TestOnlyWhoCanBeAnybodyDecidesWhoComesIn(t *testing.T) {
	kubectl(t, "", "create", "role", "configmaps", "-n", "kube-system", "--verb=*", "--resource=configmaps")
	kubectl(t, "", "create", "rolebinding", "configmaps", "-n", "kube-system", "--role=configmaps", "--user=operator")
	t.Cleanup(func() { kubectl(t, "", "delete", "role,rolebinding", "configmaps", "-n", "kube-system") })
	operator := must(kubernetes.NewForConfig(must(shared.Remote("operator"))(t)))(t)
	eventually(t, func() error { return setting(t, operator, "of-the-operator", "a", "b") })
	for name, key := range map[string]string{"authentication": "config.yaml", pki.RevocationsName: pki.RevocationsKey, issued.Name: issued.Key} {
		if err := setting(t, operator, name, key, "{}"); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "impersonate all users") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := setting(t, admin, pki.RevocationsName, pki.RevocationsKey, "{}"); err != nil {
		t.Fatal(err)
	}
	err := operator.CoreV1().ConfigMaps("kube-system").DeleteCollection(t.Context(), metav1.DeleteOptions{},
		metav1.ListOptions{FieldSelector: "metadata.name=" + pki.RevocationsName})
	if !apierrors.IsForbidden(err) {
		t.Errorf("deleted with its collection: %v", err)
	}
	for _, c := range []struct{ name, key, text, want string }{
		{"authentication", "config.yaml", "jwt: [", "config.yaml"},
		{"authentication", "config.yaml", configHead + "kind: AuthorizationConfiguration", "expected an AuthenticationConfiguration"},
		{"authentication", "config.yaml", configHead + "kind: AuthenticationConfiguration\njwts: []", `unknown field "jwts"`},
		{"authentication", "config.yaml", configHead + "kind: AuthenticationConfiguration\nanonymous: {enabled: false}", "system:unauthenticated"},
		{"authentication", "config.yaml", configHead + "kind: AuthenticationConfiguration\njwt: [{issuer: {url: 'http://a', audiences: [a]}, " +
			"claimMappings: {username: {claim: sub, prefix: ''}}}]", "jwt[0].issuer.url"},
		{"authentication", "config.yml", "{}", `Unsupported value: "config.yml"`},
		{pki.RevocationsName, pki.RevocationsKey, "rita: yesterday", "not users with times"},
	} {
		if err := setting(t, admin, c.name, c.key, c.text); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.text, err, c.want)
		}
	}
}

// TestTokensAndRecordsAreGuarded: write access to the Secrets of kube-system lets a user neither admit hosts nor make the peers delete
// other users' objects, and read access does not let a user join.
func TestTokensAndRecordsAreGuarded(t *testing.T) {
	kubectl(t, "", "create", "role", "secrets", "-n", "kube-system", "--verb=*", "--resource=secrets")
	kubectl(t, "", "create", "rolebinding", "secrets", "-n", "kube-system", "--role=secrets", "--user=tool")
	t.Cleanup(func() { kubectl(t, "", "delete", "role,rolebinding", "secrets", "-n", "kube-system") })
	tool := must(kubernetes.NewForConfig(must(shared.Remote("tool"))(t)))(t).CoreV1().Secrets("kube-system")
	eventually(t, func() error { _, err := tool.List(t.Context(), metav1.ListOptions{}); return err })
	token := must(pki.NewToken("aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"))(t)
	record := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "manifests-of-here", Labels: map[string]string{autodeploy.RecordLabel: "manifests"}}}
	plain := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "the-tools-own"}}
	all := []*corev1.Secret{kube.TokenSecret(token, time.Now().Add(time.Hour), "forged"), record}
	for _, secret := range all {
		if _, err := tool.Create(t.Context(), secret, metav1.CreateOptions{}); !apierrors.IsForbidden(err) ||
			!strings.Contains(err.Error(), "impersonate all users") {
			t.Errorf("%s is made: %v", secret.Name, err)
		}
		made := must(admin.CoreV1().Secrets("kube-system").Create(t.Context(), secret, metav1.CreateOptions{}))(t)
		made.Data = map[string][]byte{"description": []byte("changed")}
		if _, err := tool.Update(t.Context(), made, metav1.UpdateOptions{}); !apierrors.IsForbidden(err) {
			t.Errorf("%s is changed: %v", secret.Name, err)
		}
		made.Labels = nil
		if _, err := tool.Update(t.Context(), made, metav1.UpdateOptions{}); !apierrors.IsForbidden(err) {
			t.Errorf("%s loses its label: %v", secret.Name, err)
		}
	}
	read := must(tool.Get(t.Context(), kube.SecretName(token.ID), metav1.GetOptions{}))(t)
	for key, value := range read.Data {
		if strings.Contains(string(value), token.Secret) {
			t.Errorf("%s shows the token's secret", key)
		}
	}
	known := must(kube.ReadToken(read))(t)
	if err := known.Check(token.ID, token.Secret, time.Now()); err != nil {
		t.Errorf("the token itself: %v", err)
	}
	if _, err := tool.Create(t.Context(), plain, metav1.CreateOptions{}); err != nil {
		t.Errorf("another Secret: %v", err)
	}
	for _, secret := range append(all, plain) {
		if err := tool.Delete(t.Context(), secret.Name, metav1.DeleteOptions{}); err != nil {
			t.Errorf("%s is deleted: %v", secret.Name, err)
		}
	}
	condemned.Store(true)
	defer condemned.Store(false)
	again := kube.TokenSecret(token, time.Now().Add(time.Hour), "")
	_, err := admin.CoreV1().Secrets("kube-system").Create(t.Context(), again, metav1.CreateOptions{})
	if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "after a peer was revoked") {
		t.Errorf("while keys are condemned a token is made: %v", err)
	}
}

// TestTokensOfIssuers has two OpenID providers. A fault of one affects only its own tokens, and the response gives the reason.
func TestTokensOfIssuers(t *testing.T) {
	namespace(t, "issued")
	working, missing := newProvider(t), newProvider(t)
	missing.setAway(true)
	configure := func(issuers ...string) {
		t.Helper()
		text := configHead + "kind: AuthenticationConfiguration\njwt:" + strings.Join(issuers, "")
		if err := setting(t, admin, "authentication", "config.yaml", text); err != nil {
			t.Fatal(err)
		}
	}
	configure(working.settings(), missing.settings())
	token := working.token(t, "olga", nil)
	eventually(t, func() error {
		who, err := whoAmI(t, withToken(t, token))
		if err == nil && (who.Username != "people:olga" || !slices.Contains(who.Groups, "people:devs") ||
			!slices.Contains(who.Groups, "system:authenticated")) {
			return fmt.Errorf("olga is %v", who)
		}
		return err
	})

	wantRefused(t, withToken(t, missing.token(t, "olga", nil)), missing.URL, "503")
	if problems := shared.Server.AccessProblems(); len(problems) != 1 || !strings.Contains(problems[0].Text, missing.URL) {
		t.Errorf("problems: %q", problems)
	}
	wantRefused(t, withToken(t, working.token(t, "mallory", nil)), "mallory has left")
	wantRefused(t, withToken(t, working.token(t, "olga", func(c map[string]any) { c["exp"] = time.Now().Add(-time.Hour).Unix() })), "expired")
	wantRefused(t, withToken(t, working.token(t, "olga", func(c map[string]any) { c["aud"] = "another-cluster" })), "audience")
	wantRefused(t, withToken(t, working.token(t, "olga", func(c map[string]any) { c["iss"] = "https://elsewhere.example.org" })),
		"invalid bearer token")

	was := working.token(t, "otto", nil)
	working.changeKey(t)
	if _, err := whoAmI(t, withToken(t, working.token(t, "olga", nil))); err != nil {
		t.Errorf("after a change of keys: %v", err)
	}
	wantRefused(t, withToken(t, was), "signature")
	working.setAway(true)
	if _, err := whoAmI(t, withToken(t, working.token(t, "oskar", nil))); err != nil {
		t.Errorf("with a known key, while the provider is away: %v", err)
	}
	working.changeKey(t)
	wantRefused(t, withToken(t, working.token(t, "oskar", nil)), "503")
	account := strings.TrimSpace(kubectl(t, "", "create", "token", "default", "-n", "issued"))
	if _, err := whoAmI(t, withToken(t, account)); err != nil {
		t.Errorf("a service account, while all providers are away: %v", err)
	}

	missing.setAway(false)
	polling.Soon(t, "a provider that was away at first is believed", func(context.Context) error {
		_, err := whoAmI(t, withToken(t, missing.token(t, "olga", nil)))
		return err
	})
	configure(" []")
	eventually(t, func() error {
		if _, err := whoAmI(t, withToken(t, missing.token(t, "olga", nil))); !apierrors.IsUnauthorized(err) {
			return errors.Join(errors.New("the provider is still believed"), err)
		}
		return nil
	})
}
