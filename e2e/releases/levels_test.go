package releases

import (
	"encoding/json"
	"net/http"
	"testing"

	"k8s.io/client-go/rest"

	releaseclient "shoal/cli/client/releases"
	"shoal/internal/rules/protocol"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// withLevel replaces the level that a client states. Level 0 states none.
type withLevel struct {
	http.RoundTripper
	level protocol.Level
}

func (w withLevel) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	query := r.URL.Query()
	query.Del(releaseapi.LevelParameter)
	if w.level > 0 && r.Method == http.MethodPost {
		query.Set(releaseapi.LevelParameter, w.level.Decimal())
	}
	r.URL.RawQuery = query.Encode()
	return w.RoundTripper.RoundTrip(r)
}

func (a *app) clientOf(level protocol.Level) *releaseclient.Client {
	config := rest.CopyConfig(a.config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return withLevel{next, level} })
	return apitest.Must(releaseclient.New(config, a.namespace))(a.T)
}

func configMapOf(value string) string {
	return `{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {key: ` + value + `}}`
}

func TestClientIsRefusedUntilItIsWithinOneRelease(t *testing.T) {
	a := newApp(t)
	a.up(configMapOf("one"))
	deployed := a.up(configMapOf("two"))
	request, undo := a.request(configMapOf("three")), releaseapi.UndoRequest{Release: "app"}
	plan := apitest.Must(a.Plan(t.Context(), "app", request))(t)
	undoPlan := apitest.Must(a.PlanUndo(t.Context(), undo))(t)
	for _, level := range []protocol.Level{0, protocol.Current + 2} {
		client, want := a.clientOf(level), protocol.RefuseApart(level, protocol.Current).Error()
		_, err := client.Plan(t.Context(), "app", request)
		a.wantError(err, want)
		_, err = client.Commit(t.Context(), "app", request, plan)
		a.wantError(err, want)
		_, err = client.Commit(t.Context(), "app", releaseapi.Request{Remove: true}, plan)
		a.wantError(err, want)
		_, err = client.CommitUndo(t.Context(), undo, undoPlan)
		a.wantError(err, want)
	}
	if latest := apitest.Must(a.Get(t.Context(), "app", 0))(t); latest.Revision != deployed.Revision {
		t.Errorf("a refused client has committed revision %d", latest.Revision)
	}

	for level := protocol.Oldest; level <= protocol.Current+1; level++ {
		client, request := a.clientOf(level), a.request(configMapOf("of-"+level.Decimal()))
		plan := apitest.Must(client.Plan(t.Context(), "app", request))(t)
		a.finish(apitest.Must(client.Commit(t.Context(), "app", request, plan))(t).Release, releaseapi.Good)
		apitest.Must(client.PlanUndo(t.Context(), undo))(t)
	}
}

// postAsWebUI sends a request without any parameter but dryRun.
func (a *app) postAsWebUI(path string, body any, dryRun bool) (result releaseapi.Result) {
	a.Helper()
	post := a.kube.CoreV1().RESTClient().Post().AbsPath(releaseapi.Prefix, "namespaces", a.namespace, path)
	if dryRun {
		post.Param("dryRun", "All")
	}
	response, err := post.Body(apitest.Must(json.Marshal(body))(a.T)).DoRaw(a.Context())
	if err != nil || json.Unmarshal(response, &result) != nil {
		a.Fatalf("POST %s: %v: %s", path, err, response)
	}
	return result
}

func TestWebUIUndoesWithoutALevel(t *testing.T) {
	a := newApp(t)
	a.up(configMapOf("one"))
	a.up(configMapOf("two"))
	undo := releaseapi.UndoRequest{Release: "app"}
	undo.Base = a.postAsWebUI(releaseapi.Undos, undo, true).Base
	a.finish(a.postAsWebUI(releaseapi.Undos, undo, false).Release, releaseapi.Good)
	a.want("configmaps/settings", "data:key", "one")
}

func TestWebUIDeploysVariablesWithoutALevel(t *testing.T) {
	a := newApp(t)
	files := map[string]string{"compose.yaml": rotated, "app.conf": "x", ".env": "PASSWORD=one", "db.env": "PASSWORD=one", "key": "k\n"}
	a.run(deploying(a.checkout(files)), true)
	path := releaseapi.Releases + "/" + a.namespace
	request := releaseapi.Request{Variables: &releaseapi.VariablesRequest{Set: map[string]string{"PASSWORD": "two"}}}
	a.postAsWebUI(path, request, false)
	a.wantStored("PASSWORD", "two")

	request.Variables.Deploy = true
	request.Base = a.postAsWebUI(path, request, true).Base
	a.finish(a.postAsWebUI(path, request, false).Release, releaseapi.Good)
	a.wantEnvironment(map[string]string{"URL": "db://shop:two@db"})
}
