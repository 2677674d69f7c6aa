package cli

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/wire/adminapi"
)

// TestCompletion checks that shell completion offers all commands of Shoal and kubectl, and the possible values of Shoal's commands.
func TestCompletion(t *testing.T) {
	peers := startPeers(t, 1, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		namespace, found := strings.CutPrefix(r.URL.Path, "/api/v1/namespaces/")
		if !found || !strings.HasSuffix(namespace, "/pods") {
			readyz(w, r)
			return
		}
		list := corev1.PodList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "PodList"}}
		list.Items = []corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Name: "pod-of-" + strings.TrimSuffix(namespace, "/pods")}}}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(list)
	}))
	startSocket(t, peers.dataDir, adminapi.Calls{
		State: state{&adminapi.Status{
			Peers:  []adminapi.PeerStatus{{Name: "alpha", Address: "10.0.0.1:7443"}, {Name: "beta", Address: "10.0.0.2:7443"}},
			Shards: []adminapi.ShardStatus{{Shard: 0}, {Shard: 3, Lost: true}},
		}},
		Settings: &settings{all: []adminapi.Setting{{Name: "voters"}}},
	})
	for _, test := range []struct {
		line string // the input after "peer"; the last word may be empty
		want string // a subset of the candidates
		not  string
	}{
		{"", "join leave status explain-placement set recover backup node token image sim lab get apply completion", "plugin version-of reboot"},
		{"st", "status", "join"},
		{"status --", "--output --data-dir", "--server"},
		{"status --output ", "text json", ""},
		{"join ", "10.0.0.1:7443 10.0.0.2:7443", ""},
		{"join --log-level ", "debug warn", ""},
		{"recover ", "0 3", ""},
		{"recover 3 ", "0", "3"},
		{"set ", "voters image env", ""},
		{"sim ", "run show soak", ""},
		{"sim run node", "node_dies", ""},
		{"explain-placement ", "pod-of-default", ""},
		{"explain-placement -n web ", "pod-of-web", ""},
		{"explain-placement kube-system/", "kube-system/pod-of-kube-system", ""},
		{"rollout ", "undo status", ""},
	} {
		words := strings.Split(test.line, " ")
		out, err := invoke(t, Parts{}, append([]string{"__complete"}, words...)...)
		if err != nil {
			t.Errorf("peer %s: %v", test.line, err)
			continue
		}
		var offered []string
		for line := range strings.Lines(out) {
			word, _, _ := strings.Cut(strings.TrimSpace(line), "\t")
			offered = append(offered, word)
		}
		for want := range strings.FieldsSeq(test.want) {
			if !slices.Contains(offered, want) {
				t.Errorf("peer %s: no %s in %q", test.line, want, offered)
			}
		}
		for not := range strings.FieldsSeq(test.not) {
			if slices.Contains(offered, not) {
				t.Errorf("peer %s: offers %s", test.line, not)
			}
		}
	}
}
