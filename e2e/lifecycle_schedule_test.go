package e2e

import (
	"fmt"
	"strings"
)

const scheduledCompose = `
x-shoal: {volumes: {class: replicated, size: 64Mi}}
x-app: &app {image: "` + testImage + `", pull_policy: never, stop_grace_period: 1s}
services:
  reader: {<<: *app, volumes: ["./data:/data:ro"], deploy: {update_config: {monitor: 1s}}, x-shoal: {host: %s}}
  dump: {<<: *app, entrypoint: [cp, /data/conf, /data/dumped], volumes: ["./data:/data"], x-shoal: {schedule: "0 0 29 2 *"}}
`

// scheduleCommand deploys a second project, whose scheduled service writes to the volume of a rolling reader. Both follow an edit, a move to
// another host, and the undo of these.
func (l *lifecycle) scheduleCommand() {
	files := map[string]string{"compose.yaml": fmt.Sprintf(scheduledCompose, l.Peers[0].Name), "data/conf": "1"}
	runs := 0
	runNow := func(want string) {
		runs++
		l.succeeds("create job -n nightly run-%d --from=cronjob/dump", runs)
		l.succeeds("wait -n nightly job/run-%d --for=condition=Complete --timeout=1m", runs)
		l.wantFiles("reader", "/data", "dumped="+want)
	}
	l.inDirectory(newProject(l.t, l.cluster, "nightly", files).dir, func() {
		l.succeeds("up --yes")
		wants(l.t, l.succeeds("ps"), "Scheduled (no finished run yet, next run at ", "-02-29 00:00 UTC)")
		runNow("1")
		wants(l.t, l.succeeds("up --yes"), "No changes")

		l.write(l.t, "data/conf", "2")
		l.write(l.t, "compose.yaml", fmt.Sprintf(scheduledCompose, l.Peers[1].Name))
		wants(l.t, l.succeeds("up --yes"), "its volumes leave the node "+l.Peers[0].Name)
		runNow("2")
		wants(l.t, l.succeeds("undo --yes release/nightly"), "its volumes leave the node "+l.Peers[1].Name)
		runNow("1")

		l.succeeds("stop")
		wants(l.t, l.succeeds("ps -a dump"), "Stopped (last run succeeded")
		l.succeeds("start")
		l.succeeds("restart")
		wants(l.t, l.succeeds("ps dump"), "Scheduled (last run succeeded")
		if plan := l.succeeds("down --yes --all-volumes"); strings.Contains(plan, "keep ") {
			l.t.Errorf("the pods of finished runs keep a claim:\n%s", plan)
		}
	})
	l.saidReady = false
}
