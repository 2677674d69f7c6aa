package access_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/pki"
)

// TestSessionsAtTheKubeletsPortEndWithTheirUser: a revoked user also loses the open sessions on the kubelet port, and all
// of it is in the audit log.
func TestSessionsAtTheKubeletsPortEndWithTheirUser(t *testing.T) {
	began := make(chan struct{}, 1)
	guarded := shared.Server.GuardKubelet("here", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusOK)
		began <- struct{}{}
		<-r.Context().Done() // like a followed log
	}))
	ask := func(name string) (ended <-chan int) {
		t.Helper()
		request := httptest.NewRequestWithContext(t.Context(), "GET", "/containerLogs/ns/pod/c?follow=true", nil)
		if name != "" {
			pair := must(tls.X509KeyPair(certificateOf(t, name)))(t)
			request.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{must(x509.ParseCertificate(pair.Certificate[0]))(t)}}
		}
		done := make(chan int, 1)
		go func() {
			answer := httptest.NewRecorder()
			guarded.ServeHTTP(answer, request)
			done <- answer.Code
		}()
		return done
	}
	if code := <-ask(""); code != http.StatusUnauthorized {
		t.Errorf("without a certificate: %d", code)
	}
	lost, stays := ask("kurt"), ask("karla")
	<-began
	<-began
	text := must(pki.Revocations{}.Revoke("kurt", time.Now().Truncate(time.Second).Add(time.Second)).Text())(t)
	if err := setting(t, admin, pki.RevocationsName, pki.RevocationsKey, text); err != nil {
		t.Fatal(err)
	}
	select {
	case <-lost:
	case <-time.After(10 * time.Second): // wall time: well below the interval of the periodic check
		t.Error("a followed log goes on")
	}
	select {
	case code := <-stays:
		t.Errorf("another user's ended with %d", code)
	default:
	}
	eventually(t, func() error {
		written := string(must(os.ReadFile(shared.AuditLog))(t))
		for _, who := range []string{"kurt", "karla"} {
			if !slices.ContainsFunc(strings.Split(written, "\n"), func(line string) bool {
				return strings.Contains(line, `"username":"`+who+`"`) && strings.Contains(line, "/containerLogs/ns/pod/c?follow=true") &&
					strings.Contains(line, `"resource":"nodes"`)
			}) {
				return errors.New(who + " is not in the audit log")
			}
		}
		return nil
	})
}

// certificateOf returns an administrator's certificate with this name.
func certificateOf(t *testing.T, name string) (certificate, key []byte) {
	t.Helper()
	config := must(shared.Remote(name, "system:masters"))(t)
	return config.CertData, config.KeyData
}

// TestTheKubeletsPortAsksForRights: as with a kubelet, a token is authorized by its roles, and an anonymous request gets nothing.
func TestTheKubeletsPortAsksForRights(t *testing.T) {
	ctx := t.Context()
	guarded := shared.Server.GuardKubelet("here", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	ask := func(method, path, token string) int {
		request := httptest.NewRequest(method, path, nil)
		if token != "" {
			request.Header.Set("Authorization", "Bearer "+token)
		}
		answer := httptest.NewRecorder()
		guarded.ServeHTTP(answer, request)
		return answer.Code
	}
	tokenWith := func(name string, subresources ...string) string {
		t.Helper()
		account := corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: name}}
		must(admin.CoreV1().ServiceAccounts("default").Create(ctx, &account, metav1.CreateOptions{}))(t)
		role := rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: name},
			Rules: []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: subresources, Verbs: []string{"get", "create"}}}}
		must(admin.RbacV1().ClusterRoles().Create(ctx, &role, metav1.CreateOptions{}))(t)
		binding := rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: name}, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: name},
			Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "default", Name: name}},
		}
		must(admin.RbacV1().ClusterRoleBindings().Create(ctx, &binding, metav1.CreateOptions{}))(t)
		return must(admin.CoreV1().ServiceAccounts("default").CreateToken(ctx, name, &authenticationv1.TokenRequest{},
			metav1.CreateOptions{}))(t).Status.Token
	}
	tokens := map[string]string{
		"scraper": tokenWith("scraper", "nodes/metrics", "nodes/stats"),
		"reader":  tokenWith("reader", "nodes/pods", "nodes/healthz", "nodes/configz", "nodes/log"),
		"all":     tokenWith("all", "nodes/proxy"), "nobody": "", "forged": "eyJhbGciOiJub25lIn0.e30.",
	}
	eventually(t, func() error { // the roles take effect asynchronously
		if ask("GET", "/metrics", tokens["scraper"]) != 200 || ask("GET", "/pods", tokens["reader"]) != 200 ||
			ask("GET", "/pods", tokens["all"]) != 200 {
			return errors.New("not yet")
		}
		return nil
	})
	for _, test := range []struct {
		method, path string
		allowed      map[string]bool
	}{
		{"GET", "/metrics", map[string]bool{"scraper": true}},
		{"GET", "/metrics/cadvisor", map[string]bool{"scraper": true}},
		{"GET", "/stats/summary", map[string]bool{"scraper": true}},
		{"GET", "/logs/", map[string]bool{"reader": true}},
		{"GET", "/pods", map[string]bool{"reader": true, "all": true}},
		{"GET", "/runningpods/", map[string]bool{"reader": true, "all": true}},
		{"GET", "/healthz", map[string]bool{"reader": true, "all": true}},
		{"GET", "/configz", map[string]bool{"reader": true, "all": true}},
		{"POST", "/exec/ns/pod/c", map[string]bool{"all": true}},
		{"GET", "/containerLogs/ns/pod/c", map[string]bool{"all": true}},
		{"GET", "/metricsandmore", map[string]bool{"all": true}},
		{"DELETE", "/pods", nil},
	} {
		for who, token := range tokens {
			want := http.StatusForbidden
			switch {
			case test.allowed[who]:
				want = http.StatusOK
			case who == "nobody" || who == "forged":
				want = http.StatusUnauthorized
			}
			if got := ask(test.method, test.path, token); got != want {
				t.Errorf("%s %s by %s: %d, want %d", test.method, test.path, who, got, want)
			}
		}
	}
}
