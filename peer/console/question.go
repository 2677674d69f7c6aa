package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"shoal/internal/moment"
	"shoal/peer/diagnose"
	"shoal/peer/state/history"
)

// question is the state of one request.
type question struct {
	*Console
	ctx     context.Context
	request *http.Request
	query   url.Values
	about   diagnose.Ref
	user    user.Info
	decided map[right]bool
}

// right is the permission to list a resource in one namespace, or in all.
type right struct {
	resource  schema.GroupResource
	namespace string
}

// may implements diagnose.May.
func (q *question) may(resource schema.GroupResource, namespace string) bool {
	if namespace != "" && q.may(resource, "") {
		return true
	}
	key := right{resource, namespace}
	if _, known := q.decided[key]; !known {
		q.decided[key] = q.Rights.May(q.ctx, authorizer.AttributesRecord{
			User: q.user, Verb: "list", APIGroup: resource.Group, Resource: resource.Resource, Namespace: namespace, ResourceRequest: true,
		})
	}
	return q.decided[key]
}

// mayKind implements diagnose.Rights.
func (q *question) mayKind(kind *diagnose.Kind, namespace string) bool {
	return q.may(schema.GroupResource{Group: kind.Group, Resource: kind.Resource}, namespace)
}

// mayMeasure checks the permission that kubectl top needs.
func (q *question) mayMeasure(resource, namespace string) bool {
	return q.may(schema.GroupResource{Group: "metrics.k8s.io", Resource: resource}, namespace)
}

// mayOperate checks the permission to see shards and conditions, which /metrics exposes too.
func (q *question) mayOperate() bool {
	return q.Rights.May(q.ctx, authorizer.AttributesRecord{User: q.user, Verb: "get", Path: "/metrics"})
}

// forbidden returns an error that names the missing permission.
func (q *question) forbidden(resource, needs string) error {
	return apierrors.NewForbidden(schema.GroupResource{Group: diagnose.Group, Resource: resource}, "",
		fmt.Errorf("user %q cannot %s", q.user.GetName(), needs))
}

// moment returns the time in a query parameter, by default now.
func (q *question) moment(parameter string) (at time.Time, named bool, err error) {
	now := q.Host.Now().Time()
	if !q.query.Has(parameter) {
		return now, false, nil
	}
	if at, err = moment.Parse(q.query.Get(parameter), now); err != nil {
		err = apierrors.NewBadRequest(err.Error())
	}
	return at, true, err
}

// snapshots returns the cluster at the requested time: the part that the user may see, and all of it.
func (q *question) snapshots() (seen, whole *diagnose.Snapshot, err error) {
	at, past, err := q.moment(moment.Parameter)
	may := diagnose.Rights(q.mayKind)
	switch {
	case err != nil:
	case past:
		var access pastAccess
		if access, err = q.pastAccess(); err != nil {
			break
		}
		may = access.kindsAt(history.End(at))
		whole, err = q.past.snapshot(q.ctx, q.History, q.about.Namespace, history.End(at))
	default:
		whole, err = q.liveSnapshot(q.ctx, at)
	}
	if err != nil {
		return nil, nil, err
	}
	return whole.Within(may), whole, nil
}
