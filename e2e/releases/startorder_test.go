package releases

import (
	"path/filepath"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/up"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

func TestStoppedServiceStaysSoUntilItsJobIsRepeated(t *testing.T) {
	a := newApp(t)
	project := a.composeProject(filepath.Join(t.TempDir(), "app"), `
x-app: &app {image: good, pull_policy: never, volumes: ["log:/log"]}
services:
  migrate: *app
  web: {<<: *app, depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {log: {}}`)
	a.run(deploying(project), true)
	stop := releaseapi.StopPatch(false, true, 0)
	apitest.Must(admin.AppsV1().Deployments(a.namespace).Patch(t.Context(), "web", types.MergePatchType, stop, metav1.PatchOptions{}))(t)
	command := deploying(project)
	command.Docker = up.Docker{KeepOthers: true, Repeated: []string{"migrate"}, Stopped: []string{"web"}}
	a.run(command, true)
	a.want("deployments/web", "spec:replicas", "0")
}
