package access_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/kubernetes/pkg/serviceaccount"

	"shoal/peer/api/access"
	"shoal/peer/api/keys"
	"shoal/peer/pki"
	"shoal/runtime/stats"
)

// streamingNodes have a kubelet API whose responses and upgraded connections last until the client leaves.
type streamingNodes struct{ kubelet *httptest.Server }

func newStreamingNodes() streamingNodes {
	return streamingNodes{httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			fmt.Fprintln(w, "a line")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()
		fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", r.Header.Get("Upgrade"))
		_, _ = io.Copy(io.Discard, conn)
	}))}
}

func (n streamingNodes) DialKubelet(ctx context.Context, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", n.kubelet.Listener.Addr().String())
}
func (streamingNodes) Renewals(context.Context) (map[string]time.Time, error) { return nil, nil }
func (streamingNodes) Usage(context.Context, []string) map[string]stats.Use   { return nil }

// tenant is a namespace with a pod, in which every authenticated user may do everything.
type tenant struct {
	*testing.T
	namespace string
}

func newTenant(t *testing.T, name string) tenant {
	must(admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}))(t)
	shared.Account(t, name)
	must(admin.RbacV1().RoleBindings(name).Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "all"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects: []rbacv1.Subject{{Kind: "Group", Name: "system:authenticated"}},
	}, metav1.CreateOptions{}))(t)
	n := tenant{T: t, namespace: name}
	n.createPod("app")
	return n
}

func (n tenant) createPod(name string) *corev1.Pod {
	return must(admin.CoreV1().Pods(n.namespace).Create(n.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       corev1.PodSpec{NodeName: "here", Containers: []corev1.Container{{Name: "app", Image: "app"}}},
	}, metav1.CreateOptions{}))(n.T)
}

func (n tenant) check(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

// streams are open requests by kind. A channel is closed when the server has ended its request.
type streams map[string]chan struct{}

const everything = "watch browser-watch logs exec attach port-forward"

// open starts a long-running request of each kind.
func (n tenant) open(config *rest.Config) streams {
	n.Helper()
	spdy := http.Header{"Connection": {"Upgrade"}, "Upgrade": {"SPDY/3.1"}}
	browser := http.Header{
		"Connection": {"Upgrade"}, "Upgrade": {"websocket"}, "Origin": {"https://ui.example"}, "Sec-Websocket-Version": {"13"},
		"Sec-Websocket-Key": {base64.StdEncoding.EncodeToString(make([]byte, 16))},
	}
	inBrowser := rest.CopyConfig(config)
	if config.BearerToken != "" {
		browser.Set("Sec-Websocket-Protocol", "base64.binary.k8s.io, base64url.bearer.authorization.k8s.io."+base64url([]byte(config.BearerToken)))
		inBrowser.BearerToken = ""
	}
	return streams{
		"watch":         n.stream(config, "GET", "secrets?watch=1", nil),
		"browser-watch": n.stream(inBrowser, "GET", "secrets?watch=1", browser),
		"logs":          n.stream(config, "GET", "pods/app/log?follow=true", nil),
		"exec":          n.stream(config, "POST", "pods/app/exec?command=sh&stdin=true", spdy),
		"attach":        n.stream(config, "POST", "pods/app/attach?stdout=true", spdy),
		"port-forward":  n.stream(config, "POST", "pods/app/portforward", spdy),
	}
}

func (n tenant) stream(config *rest.Config, method, path string, header http.Header) chan struct{} {
	n.Helper()
	closed := make(chan struct{})
	secure := must(rest.TLSConfigFor(config))(n.T)
	secure.NextProtos = []string{"http/1.1"}
	eventually(n.T, func() error { // the authorizer and the authenticators follow their objects by watches
		request := must(http.NewRequestWithContext(n.Context(), method, shared.URL+"/api/v1/namespaces/"+n.namespace+"/"+path, nil))(n.T)
		if header != nil {
			request.Header = header.Clone()
		}
		if config.BearerToken != "" {
			request.Header.Set("Authorization", "Bearer "+config.BearerToken)
		}
		conn := must(tls.Dial("tcp", request.Host, secure))(n.T)
		n.Cleanup(func() { _ = conn.Close() })
		n.check(request.Write(conn))
		reader := bufio.NewReader(conn)
		response := must(http.ReadResponse(reader, request))(n.T)
		var body io.Reader = response.Body
		if response.StatusCode == http.StatusSwitchingProtocols {
			body = reader
		} else if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", path, must(io.ReadAll(response.Body))(n.T))
		}
		go func() {
			defer close(closed)
			_, _ = io.Copy(io.Discard, body)
		}()
		return nil
	})
	return closed
}

// wantClosed waits until the named requests are closed, and expects that the others stay open.
func (n tenant) wantClosed(s streams, kinds string) {
	n.Helper()
	deadline, cancel := context.WithTimeout(n.Context(), 10*time.Second)
	defer cancel()
	want := map[string]bool{}
	for kind := range strings.FieldsSeq(kinds) {
		want[kind] = true
		select {
		case <-s[kind]:
		case <-deadline.Done():
		}
	}
	if len(want) < len(s) {
		time.Sleep(100 * time.Millisecond) // wall time: the other requests must stay open meanwhile
	}
	for kind, closed := range s {
		select {
		case <-closed:
			if !want[kind] {
				n.Errorf("%s was closed", kind)
			}
		default:
			if want[kind] {
				n.Errorf("%s is still open", kind)
			}
		}
	}
}

// wantClosedByRecheck repeats the periodic check, because caches accept a token for some seconds more.
func (n tenant) wantClosedByRecheck(s streams) {
	n.Helper()
	eventually(n.T, func() error {
		shared.Server.Access().Recheck()
		select {
		case <-s["exec"]:
			return nil
		default:
			return fmt.Errorf("exec in %s is still open", n.namespace)
		}
	})
	n.wantClosed(s, everything)
}

func (n tenant) wantOpenAfterRecheck(s streams) {
	n.Helper()
	shared.Server.Access().Recheck()
	n.wantClosed(s, "")
}

func (n tenant) session(user string, life time.Duration) *rest.Config {
	session := pki.Session{User: user, Signed: time.Now().Add(-time.Minute), Ends: time.Now().Add(life)}
	return withToken(n.T, must(shared.Server.Access().SessionToken(session))(n.T))
}

func (n tenant) accountToken(bound *authenticationv1.BoundObjectReference) *rest.Config {
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{BoundObjectRef: bound}}
	token := must(admin.CoreV1().ServiceAccounts(n.namespace).CreateToken(n.Context(), "default", request, metav1.CreateOptions{}))(n.T)
	return withToken(n.T, token.Status.Token)
}

func (n tenant) account() *corev1.ServiceAccount {
	return must(admin.CoreV1().ServiceAccounts(n.namespace).Get(n.Context(), "default", metav1.GetOptions{}))(n.T)
}

func (n tenant) sign(issuer string, public *jwt.Claims, private any) string {
	signer := must(serviceaccount.JWTTokenGenerator(issuer, shared.Identity.ServiceAccountKey))(n.T)
	return must(signer.GenerateToken(n.Context(), public, private))(n.T)
}

// expiringAccountToken returns a token that is accepted for life, including upstream's leeway.
func (n tenant) expiringAccountToken(life time.Duration) *rest.Config {
	account := n.account()
	return withToken(n.T, n.sign(access.Issuer, &jwt.Claims{
		Subject: serviceAccountPrefix + n.namespace + ":default", Audience: jwt.Audience{access.Issuer},
		Expiry: jwt.NewNumericDate(time.Now().Add(life - jwt.DefaultLeeway)),
	}, map[string]any{"kubernetes.io": map[string]any{
		"namespace": n.namespace, "serviceaccount": map[string]any{"name": account.Name, "uid": account.UID},
	}}))
}

const serviceAccountPrefix = "system:serviceaccount:"

func (n tenant) trust(providers string) {
	n.check(setting(n.T, admin, "authentication", "config.yaml", configHead+"kind: AuthenticationConfiguration\njwt:"+providers))
}

func TestLongRunningRequestsEndOnRevocation(t *testing.T) {
	n := newTenant(t, "revocation")
	certificate := n.open(must(shared.Remote("lena"))(t))
	session := n.open(n.session("lena", time.Hour))
	other := n.open(n.session("leo", time.Hour))
	// The credential that counts is the one that authenticated, whatever else the request carries.
	both := must(shared.Remote("lena"))(t)
	both.BearerToken = n.session("leo", time.Hour).BearerToken
	disguised := streams{"watch": n.stream(both, "GET", "secrets?watch=1", nil)}

	text := must(pki.Revocations{}.Revoke("lena", time.Now().Add(time.Second)).Text())(t)
	n.check(setting(t, admin, pki.RevocationsName, pki.RevocationsKey, text))
	n.wantClosed(certificate, everything)
	n.wantClosed(session, everything)
	n.wantClosed(disguised, "watch")
	n.wantOpenAfterRecheck(other)
}

func TestRevocationRefusesOlderOIDCTokens(t *testing.T) {
	n, issuer := newTenant(t, "leaver"), newProvider(t)
	n.trust(issuer.settings())
	since := time.Now().Truncate(time.Second).Add(-time.Minute)
	issuedAt := func(user string, at time.Time) *rest.Config {
		return withToken(t, issuer.token(t, user, func(claims map[string]any) { claims["iat"] = at.Unix() }))
	}
	older := issuedAt("otto", since.Add(-time.Second))
	ofOlder, ofNewer, ofOther := n.open(older), n.open(issuedAt("otto", since)), n.open(issuedAt("oda", since.Add(-time.Second)))

	n.check(setting(t, admin, pki.RevocationsName, pki.RevocationsKey, must(pki.Revocations{}.Revoke("people:otto", since).Text())(t)))
	n.wantClosed(ofOlder, everything)
	wantRefused(t, older, `user "people:otto"`, "revoked") // although its verification is cached
	wantRefused(t, withToken(t, issuer.token(t, "otto", func(claims map[string]any) { delete(claims, "iat") })), "revoked")
	n.wantOpenAfterRecheck(ofNewer)
	n.wantOpenAfterRecheck(ofOther)
}

// Teleport left Kubernetes sessions open after their certificate had expired: https://github.com/gravitational/teleport/issues/3525
func TestLongRunningRequestsEndOnExpiry(t *testing.T) {
	const life = 5 * time.Second
	n, issuer := newTenant(t, "expiry"), newProvider(t)
	n.trust(issuer.settings())
	n.stream(withToken(t, issuer.token(t, "olga", nil)), "GET", "secrets?watch=1", nil) // waits for the issuer
	certificate := func(user string) *rest.Config {
		config := must(shared.Remote(""))(t)
		var err error
		config.CertData, config.KeyData, err = shared.Identity.Client(time.Now(), life, user)
		n.check(err)
		return config
	}
	ofUsers := []streams{n.open(certificate("emil")), n.open(n.session("emil", life))}
	renewable := []streams{
		n.open(n.expiringAccountToken(life)),
		n.open(certificate(serviceAccountPrefix + "expiry:default")),
		n.open(withToken(t, issuer.token(t, "olga", func(claims map[string]any) { claims["exp"] = time.Now().Add(life).Unix() }))),
	}
	for _, s := range ofUsers {
		n.wantClosed(s, everything)
	}
	for _, s := range renewable {
		n.wantClosed(s, "watch browser-watch")
		shared.Server.Access().EndRefused()
		shared.Server.Access().Recheck()
		n.wantClosed(s, "watch browser-watch")
	}
	// Revocation still reaches the sessions of expired tokens.
	n.check(admin.CoreV1().ServiceAccounts(n.namespace).Delete(t.Context(), "default", metav1.DeleteOptions{}))
	n.wantClosedByRecheck(renewable[0])
	n.trust(" []")
	n.wantClosed(renewable[2], everything)
}

func TestLongRunningRequestsEndOnKeyRotation(t *testing.T) {
	n := newTenant(t, "rotation")
	certificate, session, account := n.open(must(shared.Remote("karl"))(t)), n.open(n.session("karl", time.Hour)), n.open(n.accountToken(nil))
	next := keys.Of(shared.Identity)
	defer func() { n.check(shared.Server.SetKeys(keys.Of(shared.Identity))) }()

	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	next.Account = key
	next.AccountPublic = append(next.AccountPublic, key.Public())
	n.check(shared.Server.SetKeys(next))
	n.wantOpenAfterRecheck(account) // the previous key stays valid until the rotation is finished
	next.AccountPublic = []any{key.Public()}
	n.check(shared.Server.SetKeys(next))
	n.wantClosed(account, everything)
	n.wantClosed(session, "")

	next.Sealing++
	next.Encryption[next.Sealing] = bytes.Repeat([]byte{7}, 32)
	n.check(shared.Server.SetKeys(next))
	n.wantClosed(session, everything)
	n.wantClosed(certificate, "")

	next.ClientCA = must(pki.Found(time.Now(), shared.Identity.ClusterCIDR, shared.Identity.ServiceCIDR))(t).CAPEM()
	n.check(shared.Server.SetKeys(next))
	n.wantClosed(certificate, everything)
}

// In Omni, a watch outlived its deleted service account: https://github.com/siderolabs/omni/issues/1217
func TestLongRunningRequestsEndWithTheirTokensObjects(t *testing.T) {
	n := newTenant(t, "bound")
	secrets, pods := admin.CoreV1().Secrets(n.namespace), admin.CoreV1().Pods(n.namespace)
	stored := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "token", Annotations: map[string]string{corev1.ServiceAccountNameKey: "default"}},
		Type:       corev1.SecretTypeServiceAccountToken,
	}
	public, private := serviceaccount.LegacyClaims(*n.account(), *stored)
	stored.StringData = map[string]string{corev1.ServiceAccountTokenKey: n.sign(serviceaccount.LegacyIssuer, public, private)}
	must(secrets.Create(t.Context(), stored, metav1.CreateOptions{}))(t)
	ofSecret := n.open(withToken(t, stored.StringData[corev1.ServiceAccountTokenKey]))
	ofPod := n.open(n.accountToken(&authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: n.createPod("job").Name}))
	ofAccount := n.open(n.accountToken(nil))

	// A pod needs its token during its grace period: https://github.com/kubernetes/kubernetes/issues/122568
	n.check(pods.Delete(t.Context(), "job", metav1.DeleteOptions{GracePeriodSeconds: new(int64(600))}))
	n.wantOpenAfterRecheck(ofPod)
	n.check(pods.Delete(t.Context(), "job", *metav1.NewDeleteOptions(0)))
	n.createPod("job")
	n.wantClosedByRecheck(ofPod)

	n.wantOpenAfterRecheck(ofSecret)
	n.check(secrets.Delete(t.Context(), "token", metav1.DeleteOptions{}))
	n.wantClosedByRecheck(ofSecret)

	n.wantOpenAfterRecheck(ofAccount)
	n.check(admin.CoreV1().ServiceAccounts(n.namespace).Delete(t.Context(), "default", metav1.DeleteOptions{}))
	n.wantClosedByRecheck(ofAccount)
}

func TestLongRunningRequestsEndWithTheirPermission(t *testing.T) {
	n := newTenant(t, "unbound")
	user, administrator := n.open(must(shared.Remote("paul"))(t)), n.open(must(shared.Remote("pia", "system:masters"))(t))
	n.wantOpenAfterRecheck(user)
	n.check(admin.RbacV1().RoleBindings(n.namespace).Delete(t.Context(), "all", metav1.DeleteOptions{}))
	n.wantClosedByRecheck(user)
	n.wantClosed(administrator, "")
}

func TestLongRunningRequestsEndWhenTheAuthenticatorRefuses(t *testing.T) {
	n, issuer := newTenant(t, "refused"), newProvider(t)
	n.trust(issuer.settings())
	ofIssuer := n.open(withToken(t, issuer.token(t, "olga", nil)))
	issuer.setAway(true)
	n.wantOpenAfterRecheck(ofIssuer)
	issuer.setAway(false)
	n.trust(strings.Replace(issuer.settings(), "people:mallory", "people:olga", 1))
	n.wantClosedByRecheck(ofIssuer)

	// Each change of the Secret empties the cache of the webhook's responses.
	var refuse atomic.Bool
	hook := startWebhook(t, func(_ context.Context, review *authenticationv1.TokenReview) {
		review.Status = authenticationv1.TokenReviewStatus{Authenticated: true, User: authenticationv1.UserInfo{Username: "wanda"}}
		if refuse.Load() {
			review.Status = authenticationv1.TokenReviewStatus{Error: "wanda has left"}
		}
	})
	n.check(secretSetting(t, "authentication-webhook", map[string]string{"kubeconfig": hook}))
	config := withToken(t, "opaque")
	ofWebhook := n.open(config)
	use := func(kubeconfig, wantError string) {
		must(admin.CoreV1().Secrets(metav1.NamespaceSystem).Update(t.Context(), &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: "authentication-webhook"}, StringData: map[string]string{"kubeconfig": kubeconfig},
		}, metav1.UpdateOptions{}))(t)
		eventually(t, func() error {
			if _, err := whoAmI(t, config); err == nil || !strings.Contains(err.Error(), wantError) {
				return fmt.Errorf("got %v, want %q", err, wantError)
			}
			return nil
		})
	}
	use(startWebhook(t, func(context.Context, *authenticationv1.TokenReview) { panic(http.ErrAbortHandler) }), "unavailable")
	n.wantOpenAfterRecheck(ofWebhook)
	refuse.Store(true)
	use(hook, "wanda has left")
	n.wantClosedByRecheck(ofWebhook)
}

// The registry and the kubelet port authenticate outside the API's filter chain.
func TestLongRunningRequestsEndAtTheOtherEndpoints(t *testing.T) {
	n := newTenant(t, "endpoints")
	session := pki.Session{User: "nora", Groups: []string{"system:masters"}, Signed: time.Now().Add(-time.Minute), Ends: time.Now().Add(time.Hour)}
	token, started := must(shared.Server.Access().SessionToken(session))(t), make(chan struct{})
	wait := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		started <- struct{}{}
		<-r.Context().Done()
	})
	open := streams{}
	for kind, handler := range map[string]http.Handler{
		"kubelet": shared.Server.GuardKubelet("here", wait),
		"registry": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.SetBasicAuth("ignored", token)
			shared.Server.Access().Registry().Authenticate(w, r, "push", n.namespace, "app", wait, func(err error) { t.Error(err) })
		}),
	} {
		request := httptest.NewRequestWithContext(t.Context(), "GET", "/containerLogs/endpoints/app/app?follow=true", nil)
		request.Header.Set("Authorization", "Bearer "+token)
		closed := make(chan struct{})
		open[kind] = closed
		go func() {
			defer close(closed)
			handler.ServeHTTP(httptest.NewRecorder(), request)
		}()
		select {
		case <-started:
		case <-closed:
		}
	}
	n.wantOpenAfterRecheck(open)
	n.check(setting(t, admin, pki.RevocationsName, pki.RevocationsKey, must(pki.Revocations{}.Revoke("nora", time.Now()).Text())(t)))
	n.wantClosed(open, "kubelet registry")
}
