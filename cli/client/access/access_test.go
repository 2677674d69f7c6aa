package access

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/cli/client/connect"
	"shoal/peer/pki"
	"shoal/peer/pki/issued"
)

func TestAddRefusesBadInput(t *testing.T) {
	for want, change := range map[string]func(*addCommand){
		"<nil>":                     func(*addCommand) {},
		"(did you mean view?)":      func(c *addCommand) { c.Role = []string{"preview", "veiw"} },
		`not ""`:                    func(c *addCommand) { c.Role = nil },
		"-n is empty":               func(c *addCommand) { c.Namespaces = []string{"shop", ""} },
		"namespace with -n":         func(c *addCommand) { c.Namespaces = nil },
		"omit -n":                   func(c *addCommand) { c.Role = []string{clusterAdmin} },
		"view,edit: name one role":  func(c *addCommand) { c.Role = []string{"view", "edit"} },
		"or add preview to view":    func(c *addCommand) { c.Role = []string{clusterAdmin, previewRole} },
		"controls the cluster":      func(c *addCommand) { c.Namespaces = []string{"kube-system"} },
		"name is empty":             func(c *addCommand) { c.Name = "" },
		"control character":         func(c *addCommand) { c.Name = "anna\r" },
		"not a user":                func(c *addCommand) { c.Name = "system:serviceaccount:shop:ci" },
		"from `peer setup`":         func(c *addCommand) { c.Name = "kubernetes-admin" },
		"certificates name at most": func(c *addCommand) { c.Name = strings.Repeat("a", 65) },
		"with -o FILE":              func(c *addCommand) { c.Output = "" },
		"not a format":              func(c *addCommand) { c.Output = "JSON" },
		"between 10m and 365d":      func(c *addCommand) { c.For = new(time.Minute) },
		"the values of --allow":     func(c *addCommand) { c.Allow = []string{"everything"} },
	} {
		c := addCommand{Name: "anna", Namespaces: []string{"shop"}, Role: []string{"edit", previewRole}, Output: "anna.conf", Auth: byCertificate}
		change(&c)
		if err := c.check(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func bound(namespace, name, role string, subjects ...rbacv1.Subject) binding {
	return binding{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role}, Subjects: subjects,
	}
}

func day(n int) time.Time { return time.Date(2027, 1, n, 0, 0, 0, 0, time.UTC) }

func someTeam() *Directory {
	group := func(name string) rbacv1.Subject { return rbacv1.Subject{Kind: rbacv1.GroupKind, Name: name} }
	return &Directory{
		now: day(10), revocations: pki.Revocations{"anna": day(2), "gone": day(2)},
		bindings: []binding{
			bound("", "system:basic-user", "system:basic-user", group("system:authenticated"), userSubject("smuggled")),
			bound("", "everyone", "view", group("system:authenticated")),
			bound("", "operator", clusterAdmin, rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: "shop", Name: "operator"}),
			bound("shop", bindingName("anna", "edit"), "edit", userSubject("anna")),
			bound("shop", bindingName("anna", previewRole), "shoal:previewer", userSubject("anna")),
			bound("shop", "devs", "admin", group("devs")),
		},
		certificates: issued.List{
			{User: "anna", Signed: day(1), Expires: day(30)}, {User: "anna", Signed: day(3), Expires: day(20)},
			{User: "ben", Groups: []string{"devs"}, Signed: day(1), Expires: day(21)},
			{User: "cleo", Groups: []string{mastersGroup}, Signed: day(1), Expires: day(22)},
			{User: "idle", Signed: day(1), Expires: day(23)},
			{User: "expired", Groups: []string{"devs"}, Signed: day(1), Expires: day(9)},
			{User: "gone", Groups: []string{mastersGroup}, Signed: day(1), Expires: day(30)},
		},
	}
}

func TestListJoinsBindingsAndCertificates(t *testing.T) {
	var got []string
	for _, e := range someTeam().entries() {
		got = append(got, fmt.Sprintf("%s|%s|%s|%s|%d", e.Name, e.Role, e.Namespace, e.Group, e.Expires.Day()))
	}
	want := []string{
		"anna|edit|shop||20", "anna|preview|shop||20", "ben|admin|shop|devs|21", "cleo|cluster-admin||system:masters|22", "idle||||23",
		"kubernetes-admin|cluster-admin||system:masters|1", "smuggled|system:basic-user|||1", "devs|admin|shop||1", "system:authenticated|view|||1",
		"shop/operator|cluster-admin|||1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestRevocationKnowsMembersOfGroups(t *testing.T) {
	for user, want := range map[string]string{"ben": "", "cleo": "", "kubernetes-admin": "", "anna": "RoleBinding shop/", "cloe": `mean "cleo"?`} {
		if got := someTeam().AfterRevocation(user); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", user, got, want)
		}
	}
}

func TestAddReplacesARoleAndWarns(t *testing.T) {
	d := someTeam()
	for role, want := range map[string]string{
		"view": "edit", "admin": "edit", "edit": "", previewRole: "", "preview,view": "edit", "edit,preview": "",
	} {
		c, got := addCommand{Name: "anna", Namespaces: []string{"shop"}, Role: strings.Split(role, ",")}, ""
		for _, b := range d.bindings {
			if c.replaces(b) {
				got += b.role()
			}
		}
		if got != want {
			t.Errorf("%s replaces %q, want %q", role, got, want)
		}
	}
	c := &addCommand{Name: "anna", Namespaces: []string{"shop"}, Role: []string{"edit"}}
	if got := c.warnings(d); len(got) != 1 || !strings.Contains(got[0], "until 2027-01-20") {
		t.Errorf("the warnings are %q", got)
	}
	var out strings.Builder
	if err := fmt.Sprint(c.checkAccounts(d, &out)); !strings.Contains(err, "shop/operator") || !strings.Contains(err, "--allow outside-roles") {
		t.Errorf("beside an operator, the result is %s", err)
	}
	c.Allow = []string{allowOutsideRoles}
	if err := c.checkAccounts(d, &out); err != nil || !strings.Contains(out.String(), "shop/operator") {
		t.Errorf("with --allow, the result is %v, and the output %q", err, &out)
	}
	if bindingName("a/b", "edit") == bindingName("a-b", "edit") || strings.ContainsAny(bindingName("a/b%", "edit"), "/%") {
		t.Errorf("the name of a binding is %s", bindingName("a/b%", "edit"))
	}
}

func TestKubeconfigsOfTwoClustersMerge(t *testing.T) {
	var files []string
	for i, cluster := range []string{"prod", "test"} {
		ca, url := []byte("CA of "+cluster), fmt.Sprint("https://192.0.2.", i)
		own := clientcmdapi.Config{
			Clusters: map[string]*clientcmdapi.Cluster{
				"shoal/a": {Server: url + ":1", CertificateAuthorityData: ca},
				"other/a": {Server: "https://other", CertificateAuthorityData: []byte("x")},
				"shoal/b": {Server: url + ":2", CertificateAuthorityData: ca, TLSServerName: connect.ServerName},
			},
			Contexts: map[string]*clientcmdapi.Context{"shoal": {Cluster: "shoal/b"}},
		}
		connect.Origin{Login: connect.Login{Target: "root@b"}}.Record(own.Clusters["shoal/b"])
		files = append(files, filepath.Join(t.TempDir(), cluster))
		config := newKubeconfig(serversOf(own, "shoal", ca, nil), cluster, "anna", &clientcmdapi.AuthInfo{Token: cluster})
		if err := clientcmd.WriteToFile(*config, files[i]); err != nil {
			t.Fatal(err)
		}
	}
	merged, err := (&clientcmd.ClientConfigLoadingRules{Precedence: files}).Load()
	if err != nil || len(merged.Clusters) != 4 || len(merged.Clusters["test/b"].Extensions) > 0 {
		t.Fatalf("%v: %+v", err, merged)
	}
	config, err := clientcmd.NewNonInteractiveClientConfig(*merged, "anna@test", &clientcmd.ConfigOverrides{}, nil).ClientConfig()
	if err != nil || config.Host != "https://192.0.2.1:2" || config.BearerToken != "test" || config.ServerName != connect.ServerName {
		t.Errorf("%v: %+v", err, config)
	}
	for user, replaceable := range map[string]bool{"anna": true, "ben": false} {
		if err := checkReplaceable(files[0], user); (err == nil) != replaceable {
			t.Errorf("anna's file for %s: %v", user, err)
		}
	}
	if checkReplaceable(t.TempDir(), "anna") == nil {
		t.Error("a directory is replaceable")
	}
}

func TestKubeconfigFromANodeHasTheStableAddress(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "consensus"), 0o700); err != nil {
		t.Fatal(err)
	}
	own := clientcmdapi.Config{
		Clusters: map[string]*clientcmdapi.Cluster{"a": {Server: "https://192.0.2.1:7443", LocationOfOrigin: filepath.Join(dir, "kubeconfig")}},
		Contexts: map[string]*clientcmdapi.Context{"a": {Cluster: "a"}},
	}
	servers := serversOf(own, "a", nil, map[string]string{"api-names": "k8s.example.com"})
	if len(servers) != 2 || servers[0].entry.Server != "https://k8s.example.com:7443" {
		t.Errorf("the servers are %v", servers)
	}
}

func TestIssuerIsChosenByPrefix(t *testing.T) {
	issuers, err := parseIssuers(`
jwt:
- {issuer: {url: "https://login.test", audiences: [people]}, claimMappings: {username: {claim: email, prefix: "people:"}}}
- {issuer: {url: "https://ci.test", audiences: [prod]}, claimMappings: {username: {claim: sub, prefix: "github:"}}}`)
	if err != nil {
		t.Fatal(err)
	}
	for user, want := range map[string]string{
		"people:a@b.test": "--oidc-client-id=people --oidc-extra-scope=email", "github:repo:a/b": "github-token --audience=prod",
		"a@b.test": "begin with github: or people:",
	} {
		github := strings.HasPrefix(user, "github:")
		found, err := chooseIssuer(issuers, user, github)
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Join(found.plugin(github).Args, " ")
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", user, got, want)
		}
	}
}
