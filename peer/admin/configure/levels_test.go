package configure

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/consensus/consensustest"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/state/records"
	"shoal/peer/wire/setting"
)

type fixedMembers []membership.Member

func (m fixedMembers) Members() []membership.Member { return m }

func TestSetNamesOlderPeers(t *testing.T) {
	node := func(name string, features ...string) *corev1.Node {
		return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{DeclaredFeatures: features}}
	}
	edge := node("edge", annotations.NodeFeature)
	edge.Labels = map[string]string{guest.Label: "true"}
	client := fake.NewClientset(node("five", annotations.ProcessFeature), node("rolled-back", protocol.Current.NodeFeature()), node("virtual"), edge)
	s := Service{
		Records: records.New(consensustest.NewHost(t, 1), time.Now),
		Members: fixedMembers{
			{Name: "current", Tags: membership.Tags{Level: protocol.Current}},
			{Name: "six", Tags: membership.Tags{Releases: true, Previews: true}},
			{Name: "five", Tags: membership.Tags{Releases: true}, Status: membership.Failed},
			{Name: "rolled-back", Tags: membership.Tags{Releases: true}},
		},
		Backups: struct{ Backups }{},
		Serving: func() (*Serving, error) { return &Serving{Client: client}, nil },
	}
	for _, c := range []struct{ name, value, want string }{
		{"serve-addresses", "all", "warning: serve-addresses: a version before 0.6 runs on edge, five, rolled-back, so"},
		{"backup-marker", "off", "before 0.6 runs on edge, five, rolled-back, so"},
		{"avoid-unhealthy-nodes", "off", "before 0.6 runs on edge, five, rolled-back, so"},
		{"preview-domain", "example.net", "before 0.6 runs on edge, five, rolled-back, so"},
		{"proxy-protocol", "off", "before 0.5 runs on edge, so"},
		{"evict-after", "2m", ""},
	} {
		var output string
		if err := s.Set(t.Context(), c.name, c.value, func(line string) { output += line }); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		if !strings.Contains(output, c.want) || c.want == "" && output != "" {
			t.Errorf("%s: got %q, want %q", c.name, output, c.want)
		}
	}
}

func TestSettingsDeclareLevels(t *testing.T) {
	for _, entry := range setting.All() {
		if entry.Needs > protocol.Current {
			t.Errorf("%s needs a protocol level: that of the release which introduces the setting", entry.Name)
		}
	}
}
