package client

import (
	"strings"
	"testing"
	"time"

	"k8s.io/cli-runtime/pkg/genericclioptions"
	kubectl "k8s.io/kubectl/pkg/cmd"
)

func TestVerbFirst(t *testing.T) {
	for line, want := range map[string]string{
		"get pods -A":                "get pods -A",
		"-n kube-system get pods":    "get -n kube-system pods",
		"-n logs logs web":           "logs -n logs web",
		"--data-dir /x get pods":     "--data-dir /x get pods",
		"--kubeconfig f get -o yaml": "get --kubeconfig f -o yaml",
		"--help":                     "--help",
		"--nonsense":                 "--nonsense",
	} {
		if got := strings.Join(verbFirst(strings.Fields(line)), " "); got != want {
			t.Errorf("peer %s became %q, want %q", line, got, want)
		}
	}
}

func TestKubectlDurationsAcceptDays(t *testing.T) {
	verbs := kubectl.NewKubectlCommand(kubectl.KubectlOptions{ConfigFlags: genericclioptions.NewConfigFlags(true), Arguments: []string{"peer"}})
	acceptDays(verbs)
	for _, line := range []string{"logs --since", "create token --duration", "wait --timeout"} {
		verb, flag, err := verbs.Find(strings.Fields(line))
		if err == nil {
			err = verb.ParseFlags(append(flag, "7d"))
		}
		if got, _ := verb.Flags().GetDuration(flag[0][2:]); err != nil || got != 7*24*time.Hour {
			t.Errorf("peer %s 7d is %s: %v", line, got, err)
		}
	}
}
