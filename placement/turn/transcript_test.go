package turn

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"shoal/placement"
	"shoal/placement/internal/world"
)

// TestTranscript plays testdata/turn.txt: the changes and responses that a leader receives, and the work that it produces. Commands:
//
//	learn                       one object a line: node NAME CPU [lost], pod NAME CPU [on=NODE] [gone], replicaset NAME REPLICAS
//	begin after=10s             a turn, so long after the last command
//	confirm [NODE...]           of the nodes to reread, these are lost
//	grant NODE                  a node has room for all
//	refuse NODE POD...          and for these it has none
//	silent NODE                 a node does not answer
//	commit N [overtaken|other-pods|refused=(exceeded quota)]   what became of a transaction, by its number
//
// Rewrite the expectations with -rewrite.
func TestTranscript(t *testing.T) {
	s := story{leader: newLeader(), at: now}
	datadriven.RunTest(t, "testdata/turn.txt", func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd == "learn" {
			for line := range strings.Lines(d.Input) {
				words, gone := strings.CutSuffix(strings.TrimSpace(line), " gone")
				s.leader.Learn(objectOf(t, strings.Fields(words), s.at), gone)
			}
			return ""
		}
		s.play(t, d)
		work, over := s.turn.Ready(s.at)
		s.seals.Check(t)
		return s.describe(work, over)
	})
}

// story is a leader and the turn under way.
type story struct {
	leader *Leader
	turn   *Turn
	seals  world.Seals
	at     time.Time
	handed []Transaction // in this turn
}

func (s *story) play(t *testing.T, d *datadriven.TestData) {
	var args []string
	for _, arg := range d.CmdArgs {
		args = append(args, arg.Key)
	}
	switch d.Cmd {
	case "begin":
		var after string
		d.ScanArgs(t, "after", &after)
		pause, err := time.ParseDuration(after)
		if err != nil {
			t.Fatal(err)
		}
		s.at = s.at.Add(pause)
		s.seals = world.Seal(s.leader.View())
		s.turn, s.handed = s.leader.Begin(s.at), nil
	case "confirm":
		lost := map[string]bool{}
		for _, name := range args {
			lost[name] = true
		}
		s.turn.Confirmed(lost, nil, s.at)
	case "grant", "refuse":
		var refused []types.UID
		for _, name := range args[1:] {
			refused = append(refused, types.UID(name))
		}
		s.turn.Answered(placement.NodeUsage{Node: args[0]}, refused, s.at)
	case "silent":
		s.turn.Silent(args[0], s.at)
	case "commit":
		var n int
		if _, err := fmt.Sscan(args[0], &n); err != nil {
			t.Fatal(err)
		}
		var err error
		if len(d.CmdArgs) > 1 {
			switch why := d.CmdArgs[1]; why.Key {
			case "overtaken":
				err = apierrors.NewConflict(schema.GroupResource{Resource: "pods"}, "", errors.New("the object has been modified"))
			case "other-pods":
				err = ErrOtherPods
			default:
				err = errors.New(why.Vals[0])
			}
		}
		s.turn.Committed(s.handed[n-1], err, s.at)
	default:
		t.Fatalf("no command %q", d.Cmd)
	}
}

func (s *story) describe(work Work, over bool) string {
	var b strings.Builder
	for _, name := range work.Reread {
		fmt.Fprintf(&b, "read node %s again\n", name)
	}
	for _, tx := range work.Commit {
		s.handed = append(s.handed, tx)
		fmt.Fprintf(&b, "commit %d\n", len(s.handed))
		for _, change := range tx.Changes() {
			fmt.Fprintf(&b, "  %s\n", describeChange(change))
		}
	}
	for _, request := range work.Reserve {
		var names []string
		for _, pod := range request.Pods {
			names = append(names, pod.Name)
		}
		fmt.Fprintf(&b, "ask node %s for room for %s\n", request.Node.Name, strings.Join(names, ", "))
	}
	for _, event := range work.Events {
		fmt.Fprintf(&b, "event for %s: %s: %s\n", event.Regarding.GetName(), event.Reason, event.Message)
	}
	for _, failure := range work.Failures {
		fmt.Fprintf(&b, "failed: %s %s: %s\n", failure.Ref.Kind, failure.Ref.Name, failure.Err)
	}
	for _, brake := range work.Braked {
		fmt.Fprintf(&b, "evictions are held back: %s\n", brake.Reason)
	}
	if over {
		next := "when something happens"
		if at := s.leader.Next(); !at.IsZero() {
			next = fmt.Sprint("in ", max(at.Sub(s.at), 0))
		}
		fmt.Fprintf(&b, "over; the next turn is due %s\n", next)
	}
	if b.Len() == 0 {
		return "nothing yet\n"
	}
	return b.String()
}

func describeChange(change placement.Change) string {
	text := fmt.Sprintf("%s %s", change.Verb, change.Object.GetName())
	if pod, ok := change.Object.(*corev1.Pod); ok && pod.Spec.NodeName != "" && (change.Verb == placement.Create || change.Verb == placement.Bind) {
		text += " on " + pod.Spec.NodeName
	}
	return text
}

func objectOf(t *testing.T, words []string, at time.Time) placement.Object {
	t.Helper()
	has := func(word string) bool { return words[len(words)-1] == word }
	switch kind, name := words[0], words[1]; kind {
	case "node":
		n := node(name, words[2])
		if has("lost") {
			n.Status.Conditions[0].Status = corev1.ConditionUnknown
			n.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute, TimeAdded: &metav1.Time{Time: at}}}
		}
		return n
	case "pod":
		p := pod(name, words[2])
		if on, placed := strings.CutPrefix(words[len(words)-1], "on="); placed {
			p.Spec.NodeName, p.Status.Phase = on, corev1.PodRunning
		}
		return p
	case "replicaset":
		var replicas int32
		if _, err := fmt.Sscan(words[2], &replicas); err != nil {
			t.Fatal(err)
		}
		labels := map[string]string{"app": name}
		return &appsv1.ReplicaSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name), ResourceVersion: "1", Generation: 1},
			Spec: appsv1.ReplicaSetSpec{
				Replicas: new(replicas), Selector: &metav1.LabelSelector{MatchLabels: labels},
				Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: pod("", "1").Spec},
			},
		}
	}
	t.Fatalf("no kind %q", words[0])
	return nil
}
