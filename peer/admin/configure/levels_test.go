package configure

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/consensus/consensustest"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/state/records"
	"shoal/peer/wire/setting"
)

type fixedMembers []membership.Member

func (m fixedMembers) Members() []membership.Member { return m }

func TestSetNamesOlderPeers(t *testing.T) {
	node := func(name string, level protocol.Level, labels map[string]string) *corev1.Node {
		return &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}, Status: corev1.NodeStatus{DeclaredFeatures: []string{level.NodeFeature()}},
		}
	}
	ofGuest := map[string]string{guest.Label: "true"}
	client := fake.NewClientset(node("edge", protocol.Oldest, ofGuest), node("new-edge", protocol.Current, ofGuest),
		node("rolled-back", protocol.Current, nil), node("virtual", 0, nil))
	s := Service{
		Records: records.New(consensustest.NewHost(t, 1), time.Now),
		Members: fixedMembers{
			{Name: "current", Tags: membership.Tags{Level: protocol.Current}},
			{Name: "down", Tags: membership.Tags{Level: protocol.Oldest}, Status: membership.Failed},
			{Name: "rolled-back", Tags: membership.Tags{Level: protocol.Oldest}},
		},
		Backups: struct{ Backups }{},
		Serving: func() (*Serving, error) { return &Serving{Client: client}, nil },
	}
	entry := setting.EvictAfter.Setting
	defer func(needs protocol.Level) { entry.Needs = needs }(entry.Needs)
	for needs, want := range map[protocol.Level]string{
		0: "",
		protocol.Current: "warning: evict-after: a version before " + protocol.Current.String() +
			" runs on down, edge, rolled-back, so older peers ignore the setting. Run `peer upgrade`",
	} {
		entry.Needs = needs
		var output string
		if err := s.Set(t.Context(), entry.Name, "2m", func(line string) { output += line }); err != nil || output != want {
			t.Errorf("a setting of level %d: got %q (%v), want %q", needs, output, err, want)
		}
	}
}

// TestSettingsDeclareLevels fails when a new release begins, until the last release's settings have lost their levels.
func TestSettingsDeclareLevels(t *testing.T) {
	for _, entry := range setting.All() {
		switch {
		case entry.Needs > protocol.Current:
			t.Errorf("%s needs a level that does not exist yet", entry.Name)
		case entry.Needs != 0 && entry.Needs <= protocol.Oldest:
			t.Errorf("every supported peer knows %s: delete its Needs", entry.Name)
		}
	}
}
