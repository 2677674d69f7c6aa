package release

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/client-go/dynamic"

	"shoal/consensus/store"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/api/storage"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// session is the work of one request, or of one step of the controller, in one namespace and on behalf of one user. It has one goroutine.
type session struct {
	*Service
	namespace string
	user      user.Info
	client    dynamic.Interface
	served    map[schema.GroupVersion][]metav1.APIResource
	// claims and sets are those of the namespace, once the current attempt has read them.
	claims *corev1.PersistentVolumeClaimList
	sets   *appsv1.ReplicaSetList
	// reverted are the objects that the current attempt has given an earlier version.
	reverted []manifest.Object
	// deletedPods is the last result of podsDeletedSince, by its revision.
	deletedPods map[store.Revision][]corev1.Pod
	// interruptsJobs is releaseapi.InterruptParameter.
	interruptsJobs bool
	// allowsEmpty is set by releaseapi.AllowEmptyParameter, and for a plan. emptyClaims are those of the current attempt.
	allowsEmpty bool
	emptyClaims []string
	// warnings are those of the current attempt, including the API's. subject prefixes the API's.
	warnings []string
	subject  string
}

func (s *Service) newSession(namespace string, u user.Info) (*session, error) {
	session := &session{Service: s, namespace: namespace, user: u, served: map[schema.GroupVersion][]metav1.APIResource{}}
	config := s.API.OnBehalfOf(u)
	config.WarningHandler, config.UserAgent = session, releaseapi.FieldManager
	var err error
	session.client, err = dynamic.NewForConfig(config)
	return session, err
}

// HandleWarningHeader implements rest.WarningHandler.
func (s *session) HandleWarningHeader(_ int, _, text string) {
	s.warn(warning.Relayed, "%s%s", s.subject, text)
}

func (s *session) warn(class warning.Class, format string, args ...any) {
	if text := class.Textf(format, args...); !slices.Contains(s.warnings, text) {
		s.warnings = append(s.warnings, text)
	}
}

// may reports whether the user has a permission. The namespace "" asks for all namespaces.
func (s *session) may(ctx context.Context, verb string, resource schema.GroupResource, namespace, name string) bool {
	main, subresource, _ := strings.Cut(resource.Resource, "/")
	return s.API.May(ctx, authorizer.AttributesRecord{
		User: s.user, Verb: verb, APIGroup: resource.Group, Resource: main, Subresource: subresource, Namespace: namespace, Name: name,
		ResourceRequest: true,
	})
}

// resourceOf returns the resource of an object that can be part of a transaction.
func (s *session) resourceOf(ctx context.Context, o manifest.Object) (schema.GroupVersionResource, error) {
	version := o.GroupVersionKind().GroupVersion()
	if s.API.Aggregated(version) {
		return schema.GroupVersionResource{}, refuse("an aggregated API server stores this kind, outside the transaction: apply it separately")
	}
	resources, known := s.served[version]
	if !known {
		var list metav1.APIResourceList
		path := []string{"/apis", version.Group, version.Version}
		if version.Group == "" {
			path = []string{"/api", version.Version}
		}
		if err := s.own.CoreV1().RESTClient().Get().AbsPath(path...).Do(ctx).Into(&list); err != nil && !apierrors.IsNotFound(err) {
			return schema.GroupVersionResource{}, err
		}
		resources, s.served[version] = list.APIResources, list.APIResources
	}
	i := slices.IndexFunc(resources, func(r metav1.APIResource) bool { return r.Kind == o.GetKind() && !strings.Contains(r.Name, "/") })
	switch {
	case i < 0:
		return schema.GroupVersionResource{}, refuse("the cluster has no kind %s in %s", o.GetKind(), version)
	case !resources[i].Namespaced:
		return schema.GroupVersionResource{}, refuse("a release cannot contain this cluster-scoped kind: apply it separately, with `peer apply`")
	case !slices.Contains(resources[i].Verbs, "patch"):
		return schema.GroupVersionResource{}, refuse("the cluster does not store objects of this kind")
	}
	return version.WithResource(resources[i].Name), nil
}

// objects returns the user's client for a resource in the namespace. The API's warnings are attributed to ref until the next call.
func (s *session) objects(resource schema.GroupVersionResource, ref releaseapi.Ref) dynamic.ResourceInterface {
	s.subject = ref.String() + ": "
	return s.client.Resource(resource).Namespace(s.namespace)
}

func resourceOfItem(item record.Item) schema.GroupVersionResource {
	return schema.FromAPIVersionAndKind(item.APIVersion, item.Kind).GroupVersion().WithResource(item.Resource)
}

// lookUp returns nil for an object that does not exist.
func lookUp(ctx context.Context, client dynamic.ResourceInterface, name string) (*unstructured.Unstructured, error) {
	live, err := client.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return live, err
}

func dryRunOption(dryRun bool) []string {
	if dryRun {
		return []string{metav1.DryRunAll}
	}
	return nil
}

// aborts reports whether an error says nothing about an object, so that the whole attempt has to be repeated.
func aborts(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || raced(err) || apierrors.IsServiceUnavailable(err) || apierrors.IsTimeout(err) ||
		apierrors.IsTooManyRequests(err))
}

// raced reports whether an object was changed or created between the read and the write.
func raced(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }

// errOutdated is wrapped by the error for a commit whose plan is outdated.
var errOutdated = errors.New("nothing was applied: run the command again to see a new plan")

// maxAttempts is high because the status of a workload changes often during a rollout, and each change is a conflict.
const maxAttempts = 10

// repeat runs an attempt again while it loses races. The result has the warnings of its own attempt.
func (s *session) repeat(ctx context.Context, attempt func() (*releaseapi.Result, error)) (*releaseapi.Result, error) {
	for n := 1; ; n++ {
		s.warnings = nil
		s.emptyClaims = nil
		s.claims = nil
		s.sets = nil
		s.reverted = nil
		result, err := attempt()
		switch {
		case err == nil:
			result.Warnings = s.warnings
			result.EmptyClaims = s.emptyClaims
			return result, nil
		case errors.Is(err, errOutdated):
			return nil, refusal(http.StatusConflict, metav1.StatusReasonConflict, "%v", err)
		case !raced(err), apierrors.ReasonForError(err) == releaseapi.ReasonJobRunning:
			return nil, err
		case n == maxAttempts:
			return nil, refusal(http.StatusConflict, metav1.StatusReasonConflict, "nothing was applied after %d attempts: %v", n, err)
		}
		if err := sleep.For(ctx, time.Duration(n)*20*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// histories reads the records of all releases in the namespace. The read is linearizable, so it also brings the local replica up to date, which
// a transaction reads from.
func (s *session) histories(ctx context.Context) (map[string]record.History, error) {
	list, err := s.own.CoreV1().Secrets(s.namespace).List(ctx, metav1.ListOptions{LabelSelector: releaseapi.NameLabel})
	if err != nil {
		return nil, err
	}
	all, err := record.Histories(list.Items)
	if err != nil {
		return nil, refuse("%v", err)
	}
	return all, nil
}

func (s *session) replicaSets(ctx context.Context) ([]appsv1.ReplicaSet, error) {
	if s.sets == nil {
		list, err := s.own.AppsV1().ReplicaSets(s.namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		s.sets = list
	}
	return s.sets.Items, nil
}

func (s *Service) createRecord(ctx context.Context, r *record.Record) error {
	secret := r.Secret()
	secret.ResourceVersion = ""
	_, err := s.own.CoreV1().Secrets(r.Namespace).Create(storage.WithUID(ctx, secret.UID), secret, metav1.CreateOptions{})
	if err == nil || aborts(ctx, err) {
		return err
	}
	return manifest.Problems{{Source: "the record of the release", Err: err}}
}

// updateRecord stores a record's status, on the condition that the record has not changed since it was read.
func (s *Service) updateRecord(ctx context.Context, r *record.Record) error {
	_, err := s.own.CoreV1().Secrets(r.Namespace).Update(ctx, r.Secret(), metav1.UpdateOptions{})
	return err
}

// liveNamespace returns the namespace, or nil if it does not exist.
func (s *session) liveNamespace(ctx context.Context) (*corev1.Namespace, error) {
	namespace, err := s.own.CoreV1().Namespaces().Get(ctx, s.namespace, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err == nil && namespace.DeletionTimestamp != nil:
		return nil, refuse("namespace %s is being deleted: wait until it is gone", s.namespace)
	}
	return namespace, err
}
