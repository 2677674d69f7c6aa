package setup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/cli/client/connect"
)

// The reboot itself is tested only on hosts with their own init: TestHostTurnover.

func TestRebootResumes(t *testing.T) {
	now := time.Now()
	for name, test := range map[string]struct {
		record rebootRecord
		done   bool
	}{
		"no earlier run":                 {},
		"the host did not reboot":        {record: rebootRecord{BootID: "now", Time: now}},
		"the host has rebooted":          {record: rebootRecord{BootID: "before", Time: now.Add(-time.Hour)}, done: true},
		"the run was abandoned long ago": {record: rebootRecord{BootID: "before", Time: now.Add(-resumeWindow)}},
	} {
		if test.record.isDone("now", now) != test.done {
			t.Errorf("%s: want %t", name, test.done)
		}
	}
}

func TestRecordedLoginsStayInTheirCluster(t *testing.T) {
	config := clientcmdapi.NewConfig()
	for name, origin := range map[string]connect.Origin{
		"one/a": {ClusterID: "one", Login: connect.Login{Target: "root@a"}},
		"one/b": {ClusterID: "one", Login: connect.Login{Target: "b", Port: "22"}},
		"one/c": {ClusterID: "one"}, "two/x": {ClusterID: "two", Login: connect.Login{Target: "x"}}, "foreign": {},
	} {
		config.Clusters[name] = clientcmdapi.NewCluster()
		origin.Record(config.Clusters[name])
		config.Contexts[name] = &clientcmdapi.Context{Cluster: name}
	}
	for _, test := range []struct{ context, cluster, want string }{
		{"one/b", "", "[b:22 a]"}, {"one/b", "two", "[x]"}, {"foreign", "", "[]"}, {"", "", "[]"},
	} {
		config.CurrentContext = test.context
		if _, logins := recordedLogins(config, test.cluster); fmt.Sprint(logins) != test.want {
			t.Errorf("%+v: %v", test, logins)
		}
	}
}

func TestRemovalRefusals(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	s.setup("root@a root@b")
	for line, want := range map[string]string{
		"node remove --timeout 0s root@a":        "not a positive duration",
		"node remove --yes root@c":               "c: it belongs to no cluster",
		"node remove --yes root@gone":            "peer help node-maintenance remove-a-failed-node",
		"node replace $from --yes root@a root@a": "same name",
		"node remove --yes root@b":               "no plan can be made",
		"node replace $from --yes root@b root@c": "no plan can be made",
	} {
		s.refuses(line, want)
	}
}

func TestSetupDryRun(t *testing.T) {
	s := newSite(t, "a", "b")
	before := s.files()
	s.wants(s.setup("--dry-run root@a root@b"), "b: would become node b", "no host was changed")
	if s.files() != before {
		t.Error("a host was changed")
	}
}

func TestSetupReplicatesVolumesOnlyOnRequest(t *testing.T) {
	s := newSite(t, "a", "b")
	s.wants(s.setup("root@a root@b"), "peer set compose-storage-class")
	if strings.Contains(s.read("a/settings"), "compose") {
		t.Errorf("the settings are %s", s.read("a/settings"))
	}
	s.setup("--replicated-volumes root@a")
	if !strings.Contains(s.read("a/settings"), "compose-storage-class=replicated") {
		t.Errorf("the settings are %s", s.read("a/settings"))
	}
}
