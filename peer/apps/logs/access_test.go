package logs

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"shoal/internal/logapi"
	"shoal/runtime/logarchive"
)

func (c *cluster) Routes(context.Context, string, func(schema.GroupResource) bool) ([]Route, error) {
	return []Route{{logapi.Target{Kind: "Ingress", Name: "healthy"}, "front"}}, nil
}

func TestAccessLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.log(0, "shop", "container")
		for _, namespace := range []string{"shop", "bank"} {
			route := logarchive.Route{Namespace: namespace, NamespaceUID: "uid-of-" + namespace, Kind: "Ingress", Name: "web-0"}
			c.archives["node-00"].AppendAccess(route, true, fmt.Appendf(nil, "%s stderr F to-%s\n", time.Now().UTC().Format(time.RFC3339), namespace))
		}
		c.nodes[2].Guest = true
		c.setHandler("node-02", http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a guest is asked") }))
		named := func(kind, name string) logapi.Query {
			return logapi.Query{Targets: []logapi.Target{{Kind: kind, Name: name}}}
		}
		all := named(logapi.AnyRoute, "")
		for _, row := range []struct {
			who, namespace string
			query          logapi.Query
			want           string
		}{
			{"tenant", "shop", all, "to-shop end:false false"},
			{"tenant", "shop", named("Ingress", "web-0"), "to-shop end:false false"},
			{"tenant", "bank", all, `"code":403`},
			{"tenant", "", all, `"code":403`},
			{"limited", "shop", named(logapi.AnyRoute, "web-0"), `"code":403`},
			{"tenant", "shop", named("Ingress", "healthy"), "end:false false"},
			{"tenant", "shop", named(logapi.AnyRoute, "front"), "end:false false"},
			{"tenant", "shop", named(logapi.AnyRoute, "helthy"), `did you mean \"healthy\"?`},
			{"tenant", "shop", named("HTTPRoute", "healthy"), `"code":404`},
			{"tenant", "shop", named("Ingress", ""), "is not a valid name"},
			{"tenant", "shop", logapi.Query{Targets: append(all.Targets, logapi.Target{Name: "web-0"})}, "separate searches"},
			{"tenant", "shop", logapi.Query{Targets: all.Targets, Container: "main"}, "use errors or requests"},
			{"tenant", "shop", logapi.Query{Targets: all.Targets, Selector: "a=b"}, "selects pods"},
		} {
			c.want(c.ask(row.who, row.namespace, row.query), row.want)
		}
		c.namespaces[0].UID = "re-created"
		c.want(c.ask("tenant", "shop", all), "end:false false")
	})
}
