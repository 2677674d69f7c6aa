package permissions

import (
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/imagename"
	"shoal/internal/rules/protocol"
	"shoal/peer/pki"
)

// The columns of the table. view and edit have those roles in the namespace shop, and other has edit in the namespace bank. The guest runs the
// pod shop/db. The revoked user has edit in shop.
var identities = []string{"anonymous", "view", "edit", "other", "guest", "revoked", "admin"}

// row is a request, and the status that each identity gets. route is what findRoutes calls the route.
type row struct{ route, request, body, statuses string }

const (
	consolePath  = "/apis/console.shoal.io/v1/"
	releasesPath = "/apis/release.shoal.io/v1/namespaces/shop/"
	someDigest   = "sha256:0000000000000000000000000000000000000000000000000000000000000000"
	configMap    = `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "new", "namespace": "shop"}}`

	// Every user gets a response, which has only the objects that the user may list.
	allUsers = "403 200 200 200 403 401 200"
	readers  = "403 200 200 403 403 401 200"
	writers  = "403 403 200 403 403 401 200"
	admins   = "403 403 403 403 403 401 200"
	public   = "200 200 200 200 200 200 200"
)

// A status other than 401 and 403 means that the request was authorized; most of those name an object that does not exist.
var rows = []row{
	{"console overview", "GET " + consolePath + "overview", "", allUsers},
	{"console overview/apps", "GET " + consolePath + "overview/apps", "", allUsers},
	{"console overview/app", "GET " + consolePath + "overview/app?namespace=shop", "", readers},
	{"console overview/app", "GET " + consolePath + "overview/app?namespace=shop&at=BEFORE", "", readers},
	{"console overview/requests", "GET " + consolePath + "overview/requests?namespace=shop", "", readers},
	{"console overview/volumes", "GET " + consolePath + "overview/volumes?namespace=shop", "", readers},
	{"console overview/operation", "GET " + consolePath + "overview/operation?namespace=shop&verb=stop", "", writers},
	{"console overview/images", "GET " + consolePath + "overview/images", "", allUsers},
	{"console rows", "GET " + consolePath + "rows", "", allUsers},
	{"console rows", "GET " + consolePath + "rows?at=BEFORE", "", allUsers},
	{"console ways", "GET " + consolePath + "ways", "", allUsers},
	{"console changes", "GET " + consolePath + "changes?details", "", allUsers},
	{"console differences", "GET " + consolePath + "differences?since=1h", "", allUsers},
	{"console examples", "GET " + consolePath + "examples", "", allUsers},
	{"console links", "POST " + consolePath + "links", "", allUsers},
	{"console manifests", "POST " + consolePath + "manifests", configMap, allUsers},
	{"console manifests/losses", "POST " + consolePath + "manifests/losses",
		`{"before": "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}"}`, allUsers},
	{"console explanations", "GET " + consolePath + "namespaces/shop/explanations/db", "", readers},
	{"console curves", "GET " + consolePath + "namespaces/shop/curves/db", "", readers},
	{"console reach", "GET " + consolePath + "namespaces/shop/reach/db", "", readers},
	{"console conditions", "GET " + consolePath + "conditions", "", admins},
	{"console state", "GET " + consolePath + "state", "", admins},
	{"console forecasts", "GET " + consolePath + "forecasts?if=nothing", "", "403 403 403 403 403 401 -"}, // it would start this binary
	{"console state/peers", "GET " + consolePath + "state/peers", "", admins},
	{"console state/volumes", "GET " + consolePath + "state/volumes", "", admins},
	{"console state/backups", "GET " + consolePath + "state/backups", "", admins},
	{"console state/certificates", "GET " + consolePath + "state/certificates", "", admins},
	{"console state/disks", "GET " + consolePath + "state/disks?node=here", "", admins},
	{"console state/settings", "GET " + consolePath + "state/settings", "", admins},

	{"release Releases list", "GET " + releasesPath + "releases", "", readers},
	{"release Releases list", "GET " + releasesPath + "releases?changes=app", "", readers},
	{"release Releases get", "GET " + releasesPath + "releases/app", "", "403 404 404 403 403 401 404"},
	{"release Releases create", "POST " + releasesPath + "releases/app?dryRun=All&level=" + protocol.Current.Decimal(),
		`{"manifests": [{"object": ` + configMap + `}]}`, writers},
	{"release Undos create", "POST " + releasesPath + "undos?dryRun=All", "{}", "403 403 422 403 403 401 200"},
	{"release Previews list", "GET " + releasesPath + "previews", "", readers},
	{"release Previews get", "GET " + releasesPath + "previews/none", "", "403 404 404 403 403 401 404"},
	{"release Previews create", "POST " + releasesPath + "previews?dryRun=All", `{"name": "pr-1"}`, admins},
	{"release Previews delete", "DELETE " + releasesPath + "previews/none", "", "403 403 403 403 403 401 404"},

	{"logs Path", "POST /apis/logs.shoal.io/v1/namespaces/shop/queries", "{}", readers},
	{"logs Path", "POST /apis/logs.shoal.io/v1/namespaces/shop/queries", `{"targets": [{"name": "db"}]}`, readers},
	{"logs Path", "POST /apis/logs.shoal.io/v1/namespaces/shop/queries", `{"targets": [{"name": "dv"}]}`, "403 404 404 403 403 401 404"},
	{"logs Path", "POST /apis/logs.shoal.io/v1/queries", "{}", admins},

	{"admin handleGet statusPath", "GET /shoal-admin/v1/status", "", admins},
	{"admin handleGet diagnosisPath", "GET /shoal-admin/v1/diagnosis", "", admins},
	{"admin handleGet settingsPath", "GET /shoal-admin/v1/settings", "", admins},
	{"admin handleChange settingsPath", "POST /shoal-admin/v1/settings", "{}", admins},
	{"admin handleGet backupsPath", "GET /shoal-admin/v1/backups", "", admins},
	{`admin HandleFunc "POST "+backupsPath`, "POST /shoal-admin/v1/backups", "", admins},
	{`admin HandleFunc "POST "+backupPath`, "POST /shoal-admin/v1/backup", "{}", admins},
	{"admin handleChange backupJobsPath", "POST /shoal-admin/v1/backups/jobs", "{}", admins},
	{`admin HandleFunc "POST "+checkNetworkPath`, "POST /shoal-admin/v1/check-network", "", admins},
	{`admin HandleFunc "POST "+checkPodsPath`, "POST /shoal-admin/v1/check-pods", "", admins},
	{`admin HandleFunc "GET "+disksPath`, "GET /shoal-admin/v1/disks", "", admins},
	{`admin HandleFunc "POST "+prunePath`, "POST /shoal-admin/v1/disks/prune", "", admins},
	{"admin handleGet volumesPath", "GET /shoal-admin/v1/volumes", "", admins},
	{"admin handleGet localVolumesPath", "GET /shoal-admin/v1/volumes/local", "", admins},
	{`admin HandleFunc "POST "+exportPath`, "POST /shoal-admin/v1/volumes/export?claim=shop/db", "", admins},
	{`admin HandleFunc "POST "+importPath`, "POST /shoal-admin/v1/volumes/import?claim=shop/db", "", admins},
	{"admin handleChange resetPath", "POST /shoal-admin/v1/volumes/reset", "{}", admins},
	{"admin handleChange migratePath", "POST /shoal-admin/v1/volumes/migrate", "{}", admins},
	{"admin handleChange interruptPath", "POST /shoal-admin/v1/volumes/migrate/interrupt", "{}", admins},
	{"admin handleChange acceptPath", "POST /shoal-admin/v1/volumes/accept", "{}", admins},
	{"admin handleChange scrubPath", "POST /shoal-admin/v1/volumes/scrub", "{}", admins},
	{"admin handleChange deletePath", "POST /shoal-admin/v1/volumes/delete", "{}", admins},
	{"admin handleChange passphrasePath", "POST /shoal-admin/v1/volumes/passphrase", "{}", admins},
	{`admin HandleFunc "GET "+placementPath`, "GET /shoal-admin/v1/placement?namespace=shop&pod=db", "", admins},
	{"admin handleGet probePath", "GET /shoal-admin/v1/probe", "", admins},

	{"registry pingRoute", "GET /v2/", "", "401 200 200 200 200 401 200"},
	{"registry catalogRoute", "GET /v2/_catalog", "", "401 200 200 200 200 401 200"},
	{"registry loginRoute", "POST LOGIN", "", "401 200 200 200 403 401 200"},
	{"registry uploadRoute", "POST /v2/shop/app/blobs/uploads/", "", "401 403 202 403 403 401 202"},
	{"registry blobRoute", "GET /v2/shop/app/blobs/" + someDigest, "", "401 403 404 403 403 401 404"},
	{"registry manifestRoute", "GET /v2/shop/app/manifests/1", "", "401 403 404 403 403 401 404"},
	{"registry manifestRoute", "PUT /v2/shop/app/manifests/1", "{}", "401 403 400 403 403 401 400"},
	{"registry manifestRoute", "DELETE /v2/shop/app/manifests/1", "", "401 403 404 403 403 401 404"},
	{"registry listRoute", "GET /v2/shop/app/tags/list", "", "401 403 404 403 403 401 404"},
	{"registry listRoute", "GET /v2/shop/app/referrers/" + someDigest, "", "401 403 200 403 403 401 200"},
	{"registry unknownRoute", "GET /v2/shop", "", "401 404 404 404 404 401 404"},

	{"ui logins", "GET /ui/logins", "", public},
	{"ui session", "POST /ui/session", `{"code": "wrong"}`, "403 403 403 403 403 403 403"},
	{"ui ", "GET /ui/manual/troubleshooting", "", public},
	{"ui ", "GET /ui/missing.js", "", "404 404 404 404 404 404 404"},

	{`api "/metrics"`, "GET /metrics", "", admins},
	{`api "/openapi/v3"`, "GET /openapi/v3", "", "403 200 200 200 200 401 200"},
	{"api openAPI3Prefix", "GET /openapi/v3/apis/policy/v1", "", "403 200 200 200 200 401 200"},
	{"filter overTime", "GET /api/v1/namespaces/shop/pods/db?at=BEFORE", "", readers},
	{"filter overTime", "GET /api/v1/namespaces/shop/secrets/db?at=BEFORE", "", writers},
	{"filter installMetrics", "GET /apis/metrics.k8s.io/v1beta1/nodes", "", admins},
	{"filter installMetrics", "GET /apis/metrics.k8s.io/v1beta1/namespaces/shop/pods", "", readers},
	{"mount GuardKubelet", "GET " + kubeletPort + "/pods", "", "401 403 403 403 403 401 200"},
	{"mount GuardKubelet", "POST " + kubeletPort + "/exec/shop/db/db", "", "401 403 403 403 403 401 200"},
}

func TestRoutePermissions(t *testing.T) {
	const private, password = "text-of-shop", "password-of-shop"
	url := serve(t)
	users := createIdentities(t, url)
	createApp(t, "shop", "guest-1", private)
	createStoppable(t, "shop")
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "db"}, StringData: map[string]string{password: password}}
	must(admin.CoreV1().Secrets("shop").Create(t.Context(), secret, metav1.CreateOptions{}))(t)
	awaitStatus(t, users["guest"], url+"/api/v1/namespaces/shop/pods/db", http.StatusOK)
	placeholders := strings.NewReplacer("BEFORE", pointInTime(), "LOGIN", imagename.LoginPath)

	shown := 0
	for _, r := range rows {
		method, path, _ := strings.Cut(placeholders.Replace(r.request), " ")
		statuses := strings.Fields(r.statuses)
		if len(statuses) != len(identities) {
			t.Fatalf("%s has %d statuses", r.request, len(statuses))
		}
		for i, identity := range identities {
			if statuses[i] == "-" {
				continue
			}
			status, body := send(t, users[identity], method, url+path, r.body)
			if strconv.Itoa(status) != statuses[i] {
				t.Errorf("%s as %s: %d, want %s: %.200s", r.request, identity, status, statuses[i], body)
			}
			switch member := identity == "view" || identity == "edit" || identity == "admin"; {
			case strings.Contains(body, password) && (!member || identity == "view"), strings.Contains(body, private) && !member:
				t.Errorf("%s shows %s what is private to shop: %s", r.request, identity, body)
			case strings.Contains(body, private) && identity == "view" && r.statuses == allUsers:
				shown++
			}
		}
	}
	if shown == 0 {
		t.Error("no response to all users has the text of shop, so its absence for other proves nothing")
	}
}

// createStoppable creates the workload of a Compose service.
func createStoppable(t *testing.T, namespace string) {
	labels := map[string]string{composepod.ServiceLabel: "web"}
	template := corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "web"}}},
	}
	must(admin.AppsV1().Deployments(namespace).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: template},
	}, metav1.CreateOptions{}))(t)
}

func createIdentities(t *testing.T, url string) map[string]*rest.Config {
	createNamespace(t, "shop")
	createNamespace(t, "bank")
	_, guest := cluster.Guest(t, "guest-1", netip.MustParseAddr("192.0.2.21"))
	users := map[string]*rest.Config{
		"anonymous": must(cluster.Remote(""))(t), "guest": guest, "admin": must(cluster.Remote("admin", "system:masters"))(t),
	}
	for _, u := range []struct{ name, namespace, roles string }{
		{"view", "shop", "view"}, {"edit", "shop", "view edit"}, {"other", "bank", "view edit"}, {"revoked", "shop", "view edit"},
	} {
		users[u.name] = must(cluster.Remote(u.name))(t)
		for role := range strings.FieldsSeq(u.roles) {
			bind(t, u.name, u.namespace, role)
		}
		awaitStatus(t, users[u.name], url+"/api/v1/namespaces/"+u.namespace+"/pods", http.StatusOK)
	}
	revocations := &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: pki.RevocationsName},
		Data:       map[string]string{pki.RevocationsKey: must(pki.Revocations{}.Revoke("revoked", time.Now().Add(time.Second)).Text())(t)},
	}
	must(admin.CoreV1().ConfigMaps(metav1.NamespaceSystem).Create(t.Context(), revocations, metav1.CreateOptions{}))(t)
	awaitStatus(t, users["revoked"], url+"/api/v1/namespaces/shop/pods", http.StatusUnauthorized)
	return users
}

// bind gives a user the parts of a default role. The controller that aggregates them does not run here.
func bind(t *testing.T, user, namespace, role string) {
	selector := metav1.ListOptions{LabelSelector: "rbac.authorization.k8s.io/aggregate-to-" + role + "=true"}
	for i, part := range must(admin.RbacV1().ClusterRoles().List(t.Context(), selector))(t).Items {
		must(admin.RbacV1().RoleBindings(namespace).Create(t.Context(), &rbacv1.RoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint(user, "-", role, "-", i)}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: part.Name},
			Subjects: []rbacv1.Subject{{Kind: "User", Name: user}},
		}, metav1.CreateOptions{}))(t)
	}
}
