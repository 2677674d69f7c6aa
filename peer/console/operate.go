package console

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"shoal/peer/diagnose"
)

// permits returns the user's permissions in a namespace.
func (q *question) permits(namespace string) func(diagnose.Permission) bool {
	return func(p diagnose.Permission) bool {
		return q.Rights.May(q.ctx, authorizer.AttributesRecord{
			User: q.user, Verb: p.Verb, APIGroup: p.Group, Resource: p.Resource, Subresource: p.Subresource, Namespace: namespace, Name: p.Name,
			ResourceRequest: true,
		})
	}
}

// operation plans a restart, a stop or a start. It writes nothing. It refuses a plan of which the user could execute only a part.
func (q *question) operation() (any, error) {
	if q.query.Has("at") {
		return nil, apierrors.NewBadRequest("the history is read-only")
	}
	app, seen, _, err := q.findApp()
	if err != nil {
		return nil, err
	}
	deployed, err := q.Releases.Replicas(q.ctx, app.Namespace, app.Name)
	if err != nil {
		return nil, err
	}
	operation, err := seen.Operate(app, q.query.Get("verb"), q.query.Get("service"), deployed)
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	may := q.permits(app.Namespace)
	for _, stage := range operation.Stages {
		for _, task := range stage {
			for _, write := range task.Writes {
				if p := write.Needs; !may(p) {
					return nil, q.forbidden("overview", fmt.Sprintf("%s %s/%s in the namespace %q", p.Verb, p.Resource, p.Name, app.Namespace))
				}
			}
		}
	}
	losses, err := q.lossesOfStop(app.Namespace, slices.Concat(operation.Stages...))
	return map[string]any{"stages": operation.Stages, "losses": losses}, err
}

// measureTimeout bounds the wait for nodes that add up the files of volumes. A node goes on, and has the result for the next request.
const measureTimeout = 10 * time.Second

// volumeUsage returns the bytes in an app's local volumes, by the names of the PersistentVolumes. A volume that was not measured is missing.
func (q *question) volumeUsage() (any, error) {
	app, _, whole, err := q.findApp()
	if err != nil {
		return nil, err
	}
	byNode := map[string][]string{}
	for _, v := range app.Volumes {
		if node := whole.NodeOfLocalVolume(v.Volume); node != "" {
			byNode[node] = append(byNode[node], v.Volume)
		}
	}
	ctx, cancel := context.WithTimeout(q.ctx, measureTimeout)
	defer cancel()
	used := map[string]int64{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for node, volumes := range byNode {
		asking.Go(func() {
			measured, _ := q.Nodes.VolumeUsage(ctx, node, volumes) // the node is down
			mu.Lock()
			defer mu.Unlock()
			maps.Copy(used, measured)
		})
	}
	asking.Wait()
	return map[string]any{"used": used}, nil
}
