package release

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apiserver/pkg/endpoints/request"

	"shoal/peer/wire/releaseapi"
)

// maxBody is the limit of a transaction, which the manifests of a request must fit into.
const maxBody = 8 << 20

const maxOrigin = 8 << 10

var releases = schema.GroupResource{Group: releaseapi.Group, Resource: releaseapi.Releases}

// ServeHTTP serves requests that the API server has authenticated and authorized.
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	response, err := s.serve(w, r)
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		status := statusOf(err)
		w.WriteHeader(int(status.Code))
		response = status
	}
	_ = json.NewEncoder(w).Encode(response) // the client is gone
}

func statusOf(err error) *metav1.Status {
	var known apierrors.APIStatus
	if !errors.As(err, &known) {
		known = apierrors.NewServiceUnavailable(err.Error()) // the store's errors and the context's: the client tries again
	}
	status := known.Status()
	status.APIVersion, status.Kind = "v1", "Status"
	if status.Details != nil {
		status.Details.RetryAfterSeconds = 0
	}
	return &status
}

// refusal is an error that repeating the request does not cure.
func refusal(code int32, reason metav1.StatusReason, format string, args ...any) error {
	status := metav1.Status{Status: metav1.StatusFailure, Code: code, Reason: reason, Message: fmt.Sprintf(format, args...)}
	return &apierrors.StatusError{ErrStatus: status}
}

func refuse(format string, args ...any) error {
	return refusal(http.StatusUnprocessableEntity, metav1.StatusReasonInvalid, format, args...)
}

func (s *Service) serve(w http.ResponseWriter, r *http.Request) (any, error) {
	info, _ := request.RequestInfoFrom(r.Context())
	caller, known := request.UserFrom(r.Context())
	if info == nil || !known || info.APIVersion != releaseapi.Version || info.Namespace == "" || info.Subresource != "" {
		return nil, refusal(http.StatusNotFound, metav1.StatusReasonNotFound, "the path must be %s/namespaces/NS/releases", releaseapi.Prefix)
	}
	if errs := validation.IsDNS1123Label(info.Namespace); len(errs) > 0 {
		return nil, refuse("invalid namespace %q: %s", info.Namespace, errs[0])
	}
	if errs := validation.IsDNS1123Label(info.Name); info.Name != "" && len(errs) > 0 {
		return nil, refuse("invalid release name %q: %s", info.Name, errs[0])
	}
	if err := checkLevel(r.URL.Query(), info.Resource == releaseapi.Undos && isFromCommand(r.URL.Query())); err != nil {
		return nil, err
	}
	session, err := s.newSession(info.Namespace, caller)
	if err != nil {
		return nil, err
	}
	session.interruptsJobs = r.URL.Query().Get(releaseapi.InterruptParameter) == "true"
	session.allowsEmpty = r.URL.Query().Get(releaseapi.AllowEmptyParameter) == "true" || r.URL.Query().Has("dryRun")
	if info.Resource == releaseapi.Previews {
		return session.servePreviews(w, r, info)
	}
	switch named := info.Name != ""; {
	case info.Resource == releaseapi.Releases && info.Verb == "list":
		if name := r.URL.Query().Get("changes"); name != "" {
			return session.listChanges(r.Context(), name)
		}
		return session.list(r.Context())
	case info.Resource == releaseapi.Releases && info.Verb == "get":
		if r.URL.Query().Get(releaseapi.ClusterNameParameter) == "true" {
			return s.clusterName(r.Context())
		}
		if r.URL.Query().Get(releaseapi.StorageParameter) == "true" {
			return session.storage(r.Context(), info.Name, r.URL.Query()[releaseapi.VolumeParameter])
		}
		if r.URL.Query().Get(releaseapi.ClusterParameter) == "true" {
			return session.facts(r.Context(), info.Name, r.URL.Query()[releaseapi.HostParameter])
		}
		if r.URL.Query().Get(releaseapi.VariablesParameter) == "true" {
			return session.listVariables(r.Context(), info.Name, r.URL.Query().Get(releaseapi.ValueParameter))
		}
		return session.get(r.Context(), info.Name, r.URL.Query())
	case info.Resource == releaseapi.Releases && info.Verb == "create" && named:
		return post(s, w, r, func(ctx context.Context, body releaseapi.Request, dryRun bool) (*releaseapi.Result, error) {
			if err := checkLevel(r.URL.Query(), needsLevel(body)); err != nil {
				return nil, err
			}
			d := &draft{name: info.Name, Request: body}
			origin := r.URL.Query().Get(releaseapi.OriginParameter)
			if len(origin) > maxOrigin || origin != "" && json.Unmarshal([]byte(origin), &d.origin) != nil {
				return nil, apierrors.NewBadRequest(fmt.Sprintf("the origin must be a JSON object of at most %d bytes", maxOrigin))
			}
			if commit := r.URL.Query().Get(releaseapi.CommitParameter); commit != "" {
				if json.Unmarshal([]byte(commit), &d.commit) != nil || !d.commit.IsValid() {
					return nil, apierrors.NewBadRequest("the commit must be a JSON object with a full Git object ID")
				}
			}
			return session.release(ctx, d, dryRun)
		})
	case info.Resource == releaseapi.Undos && info.Verb == "create" && !named:
		return post(s, w, r, session.undo)
	}
	return nil, apierrors.NewMethodNotSupported(schema.GroupResource{Group: releaseapi.Group, Resource: info.Resource}, info.Verb)
}

func post[T, R any](s *Service, w http.ResponseWriter, r *http.Request, run func(context.Context, T, bool) (R, error)) (any, error) {
	dryRun := r.URL.Query()["dryRun"]
	if len(dryRun) > 1 || len(dryRun) == 1 && dryRun[0] != metav1.DryRunAll {
		return nil, apierrors.NewBadRequest("the only value of dryRun is All")
	}
	var body T
	decoder := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody))
	decoder.DisallowUnknownFields() // an option of a newer client must not be ignored
	if err := decoder.Decode(&body); errors.As(err, new(*http.MaxBytesError)) {
		return nil, apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the manifests of a release may have %d MiB", maxBody>>20))
	} else if err != nil {
		return nil, apierrors.NewBadRequest("read the request: " + err.Error())
	}
	return run(r.Context(), body, len(dryRun) > 0)
}
