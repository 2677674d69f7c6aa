package permissions

import (
	"errors"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
)

// A pod's binding lets a node read an object of some name. The earlier objects of that name were not the node's.
func TestNodesReadNoHistory(t *testing.T) {
	_, guest := cluster.Guest(t, "guest-2", netip.MustParseAddr("192.0.2.22"))
	for node, identity := range map[string]*rest.Config{
		"guest-2": guest, "peer-2": must(cluster.Remote("system:node:peer-2", "system:nodes"))(t),
	} {
		namespace := "history-" + node
		createNamespace(t, namespace)
		createApp(t, namespace, "elsewhere", "old-password")
		before := pointInTime()
		if err := errors.Join(admin.CoreV1().Pods(namespace).Delete(t.Context(), "db", *metav1.NewDeleteOptions(0)),
			admin.CoreV1().ConfigMaps(namespace).Delete(t.Context(), "db", metav1.DeleteOptions{})); err != nil {
			t.Fatal(err)
		}
		createApp(t, namespace, node, "cleaned")
		for _, object := range []string{"configmaps/db", "pods/db"} {
			url := cluster.URL + "/api/v1/namespaces/" + namespace + "/" + object
			awaitStatus(t, identity, url, http.StatusOK)
			url += "?at=" + before
			if status, body := send(t, identity, "GET", url, ""); status != http.StatusForbidden || strings.Contains(body, "old-password") {
				t.Errorf("%s reads the history of %s: %d %.200s", node, object, status, body)
			}
			if _, body := send(t, must(cluster.Remote("admin", "system:masters"))(t), "GET", url, ""); !strings.Contains(body, "old-password") {
				t.Errorf("the history lacks %s: %s", object, body)
			}
		}
	}
}
