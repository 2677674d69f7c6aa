package up

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"shoal/cli/client/compose"
)

func TestConflictFailsTheDeployment(t *testing.T) {
	pod := func(service, phase string) string {
		return fmt.Sprintf("{metadata: {uid: %s, labels: {%s: %[1]s}, annotations: {shoal.io/sync: a}}, status: {phase: %[3]s}},",
			service, compose.ServiceLabel, phase)
	}
	const events = "{involvedObject: {uid: web}, reason: SyncConflict, message: '/app.ini: changed both'}," +
		"{involvedObject: {uid: dump}, reason: SyncConflict, message: '/dump.ini: changed both'}"
	d := &deployment{
		target: listing(t, map[string]string{"pods": pod("web", "Running") + pod("dump", "Succeeded"), "events": events}), images: &imageSet{},
	}
	result := func(allow ...string) (string, error) {
		var out bytes.Buffer
		c := &Command{Project: Project{Allow: allow}}
		err := c.checkFileConflicts(&out, 2, d.reportServices(t.Context(), &out))
		return out.String(), err
	}
	out, err := result()
	if text := fmt.Sprint(err); !strings.Contains(text, "/app.ini") || !strings.Contains(text, "displaced web PATH --overwrite") ||
		strings.Contains(text, "/dump.ini") || !strings.Contains(out, "/dump.ini") {
		t.Errorf("the result is %v:\n%s", err, out)
	}
	if out, err := result(riskFileConflict); err != nil || !strings.Contains(out, "warning: services.web.volumes: /app.ini") {
		t.Errorf("with --allow, the result is %v:\n%s", err, out)
	}
	d.scope = &scope{Selection: compose.Selection{Fresh: map[string]bool{"db": true}}}
	if _, err := result(); err != nil {
		t.Errorf("the deployment of another service fails: %v", err)
	}
}
