package up

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/delivery"
)

func TestRunningDatabaseIsNotDelivered(t *testing.T) {
	for name, c := range map[string]struct {
		file, content, copyData string
		stopped                 bool
		want                    string
	}{
		"code":                {file: "index.php", want: "warning: ./app is copied while web may write to it"},
		"SQLite":              {file: "var/app.db", content: "SQLite format 3\x00rows", want: "refused: .*var/app.db"},
		"PostgreSQL":          {file: "PG_VERSION", want: "refused: .*PG_VERSION"},
		"another file.db":     {file: "Thumbs.db", want: "warning: "},
		"one that Git has":    {file: ".git/CURRENT", want: "warning: "},
		"a stopped container": {file: "PG_VERSION", stopped: true},
		"the way out":         {file: "PG_VERSION", copyData: copyNoData},
	} {
		l := &laptop{dir: t.TempDir()}
		t.Setenv("PATH", l.dir)
		container := fmt.Sprintf(`[{"Name": "/web", "State": {"Running": %t}, "Mounts": [{"Source": %q, "RW": true}]}]`,
			!c.stopped, filepath.Join(l.dir, "app"))
		l.write("docker", "#!/bin/sh\ncase $1 in info) echo {};; ps) echo 1;; container) echo '"+container+"';; esac\n")
		l.write("compose.yaml", "services: {web: {image: a, volumes: ['./app:/app']}}")
		l.write("app/README", "1")
		l.write("app/"+c.file, c.content)
		project, _, err := load.Project(t.Context(), load.Options{Dir: l.dir, Name: "shop"})
		d := &deployment{target: &target{namespace: "shop"}, images: &imageSet{project: must(project, err)}}
		must(0, d.adopt(compose.Convert(compose.Input{Project: project})))
		command := Command{Project: Project{Consent: stdio.Consent{Yes: true}}, CopyData: c.copyData}
		var out bytes.Buffer
		if err := command.offerMoves(t.Context(), stdio.Streams{Out: &out}, d); err != nil {
			fmt.Fprint(&out, "refused: ", err)
		}
		begin, rest, _ := strings.Cut(c.want, ".*")
		if got := out.String(); !strings.HasPrefix(got, begin) || !strings.Contains(got, rest) || c.want == "" && got != "" {
			t.Errorf("%s: the output is %q, want %q", name, got, c.want)
		}
	}
}

func TestPostponedFilesFailTheDeployment(t *testing.T) {
	pod := corev1.Pod{}
	pod.UID, pod.Labels = "1", map[string]string{composepod.ServiceLabel: "web"}
	for reason, want := range map[string]compose.Severity{delivery.SyncPostponed: compose.Refusal, delivery.SyncDiscarded: compose.Warning} {
		event := corev1.Event{Reason: reason, Message: "/app/conf", InvolvedObject: corev1.ObjectReference{UID: pod.UID}}
		findings := serviceFindings([]corev1.Pod{pod}, []corev1.Event{event}, func(string) bool { return true })
		if len(findings) != 1 || findings[0].Severity != want {
			t.Errorf("%s has the findings %+v", reason, findings)
		}
	}
}
