package config

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestTaintsAsPeopleWriteThem(t *testing.T) {
	c := Config{Taints: []string{"gpu=a100:NoSchedule", " example.com/new:noexecute"}, ProviderID: "hcloud://17"}
	want := []corev1.Taint{{Key: "gpu", Value: "a100", Effect: "NoSchedule"}, {Key: "example.com/new", Effect: "NoExecute"}}
	if spec := c.NodeSpec(); c.checkNode() != nil || !slices.Equal(spec.Taints, want) || spec.ProviderID != "hcloud://17" {
		t.Errorf("%+v, %v", spec, c.checkNode())
	}
}

func TestWhatNoNodeCanHaveIsRefused(t *testing.T) {
	for want, c := range map[string]Config{
		"with the effect NoSchedule, ":  {Taints: []string{"gpu=a100"}},
		`--taint "a b:NoSchedule": `:    {Taints: []string{"a b:NoSchedule"}},
		"gpu is given twice":            {Taints: []string{"gpu=a:NoSchedule", "gpu=b:NoSchedule"}},
		"--label rack=a b: ":            {Labels: map[string]string{"rack": "a b"}},
		"--max-pods -1":                 {MaxPods: -1},
		"must be between 1 and 253":     {MaxPods: 254},
		"--pod-max-pids -7":             {PodMaxPids: -7},
		`--system-reserved: "gpu"`:      {SystemReserved: map[string]string{"gpu": "1"}},
		"memory=1GB is not a quantity":  {SystemReserved: map[string]string{"memory": "1GB"}},
		`--eviction-hard: "memory<1Gi"`: {EvictionHard: []string{"memory<1Gi"}},
	} {
		if err := c.checkNode(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func FuzzTaints(f *testing.F) {
	f.Add("gpu=a100:NoSchedule")
	f.Add("=:NoExecute:")
	f.Fuzz(func(t *testing.T, text string) {
		taints, err := parseTaints([]string{text})
		if err != nil {
			return
		}
		if again, err := parseTaints([]string{taints[0].ToString()}); err != nil || !slices.Equal(again, taints) {
			t.Errorf("%q is %v, and that is %v, %v", text, taints, again, err)
		}
	})
}

func TestClusterDomainValidation(t *testing.T) {
	for domain, want := range map[string]string{
		"K8s.Example.": "k8s.example", "cluster": "cluster", ".": "", "a..b": "", ".local": "", "a_b.local": "", "10.0.0.1": "",
		strings.Repeat("a.", 61) + "b": "",
	} {
		c, err := Config{ClusterDomain: domain, Name: "a"}.WithDefaults()
		if err != nil {
			t.Fatal(err)
		}
		if err := c.checkDomain(); (err == nil) != (want != "") || err == nil && c.ClusterDomain != want {
			t.Errorf("%q is read as %q, %v", domain, c.ClusterDomain, err)
		}
	}
}
