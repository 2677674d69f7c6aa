package release

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apiserver/pkg/endpoints/request"

	"shoal/internal/order"
	"shoal/internal/rules/preview"
	"shoal/peer/state/records"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/setting"
)

// In the methods for previews, the namespace of the session is the parent. They act with the server's own permissions: the user needs only
// those for the resource previews.

var previewResource = schema.GroupResource{Group: releaseapi.Group, Resource: releaseapi.Previews}

func (s *session) servePreviews(w http.ResponseWriter, r *http.Request, info *request.RequestInfo) (any, error) {
	switch {
	case info.Resource == releaseapi.Previews && info.Verb == "list":
		return s.listPreviews(r.Context())
	case info.Resource == releaseapi.Previews && info.Verb == "get":
		return s.getPreview(r.Context(), info.Name)
	case info.Resource == releaseapi.Previews && info.Verb == "create" && info.Name == "":
		return post(s.Service, w, r, s.openPreview)
	case info.Resource == releaseapi.Previews && info.Verb == "delete":
		return s.deletePreview(r.Context(), info.Name, r.URL.Query().Has("dryRun"))
	}
	return nil, apierrors.NewMethodNotSupported(previewResource, info.Verb)
}

func errPreviewEnding(name string) error {
	return refusal(http.StatusConflict, metav1.StatusReasonConflict, "preview %s is being deleted: wait until it is gone", name)
}

// findNamespace returns nil for a namespace that does not exist.
func (s *Service) findNamespace(ctx context.Context, name string) (*corev1.Namespace, error) {
	namespace, err := s.own.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return namespace, err
}

// previewParent refuses what cannot be opened, whatever previews exist.
func (s *session) previewParent(ctx context.Context, name string, ttl time.Duration) (*corev1.Namespace, error) {
	if err := errors.Join(preview.CheckName(name), preview.CheckTTL(ttl)); err != nil {
		return nil, refuse("%v", err)
	}
	parent, err := s.liveNamespace(ctx)
	switch {
	case err != nil:
		return nil, err
	case parent == nil:
		return nil, refuse("the project's namespace %s does not exist: deploy the project first, or run `peer create namespace %[1]s`", s.namespace)
	case parent.Labels[preview.ParentLabel] != "":
		return nil, refuse("namespace %s is a preview of %s, and cannot have previews", s.namespace, parent.Labels[preview.ParentLabel])
	}
	return parent, nil
}

// openPreview creates or renews a preview. Each step can be repeated. The record comes first, so that whatever follows expires.
func (s *session) openPreview(ctx context.Context, request releaseapi.PreviewRequest, dryRun bool) (*releaseapi.OpenedPreview, error) {
	ttl := time.Duration(request.TTLSeconds) * time.Second
	if ttl == 0 {
		ttl = preview.DefaultTTL
	}
	parent, err := s.previewParent(ctx, request.Name, ttl)
	if err != nil {
		return nil, err
	}
	wanted := records.Preview{
		Name: request.Name, UID: uuid.NewUUID(), ParentUID: parent.UID, Sender: s.user.GetName(),
		Expires: s.Now().Add(ttl).UTC().Truncate(time.Second),
	}
	var r records.Preview
	var live *corev1.Namespace
	err = s.Records.ChangePreviews(ctx, s.namespace, func(all []records.Preview) (_ []records.Preview, err error) {
		// The namespace is read after the records. Otherwise one that another request has just created would seem deleted.
		if live, err = s.findNamespace(ctx, preview.Namespace(s.namespace, request.Name)); err != nil {
			return nil, err
		}
		var next []records.Preview
		next, r, err = admitPreview(all, wanted, live)
		if dryRun {
			return all, err
		}
		return next, err
	})
	switch {
	case err != nil:
		return nil, err
	case r.Ending && !dryRun:
		return nil, errPreviewEnding(r.Name)
	}
	opened := &releaseapi.OpenedPreview{Preview: s.describePreview(r, live)}
	if err := s.addPreviewSettings(ctx, &opened.Preview); err != nil {
		return nil, err
	}
	if opened.Variables, err = s.previewVariables(ctx); err != nil || dryRun {
		return opened, err
	}
	opened.Phase = releaseapi.PreviewActive
	return opened, s.providePreview(ctx, r, opened)
}

// admitPreview returns the records after a request for a preview, and the preview's own. live is the namespace of that name, or nil. It is pure.
func admitPreview(all []records.Preview, wanted records.Preview, live *corev1.Namespace) ([]records.Preview, records.Preview, error) {
	i := slices.IndexFunc(all, func(r records.Preview) bool { return r.Name == wanted.Name })
	switch {
	case live != nil && (i < 0 || live.UID != all[i].UID):
		return nil, wanted, refuse("namespace %s exists, and is not this preview's: delete the namespace, or choose another name", live.Name)
	case i < 0 && len(all) >= preview.MaxPerParent:
		var oldest []string
		for _, r := range byExpiry(all)[:3] {
			oldest = append(oldest, fmt.Sprintf("%s (%s)", r.Name, r.Expires.Format(time.RFC3339)))
		}
		return nil, wanted, refuse("a project may have %d previews: remove one with `peer down --preview NAME`. These expire first: %s",
			preview.MaxPerParent, strings.Join(oldest, ", "))
	case i < 0:
		return append(slices.Clone(all), wanted), wanted, nil
	}
	all = slices.Clone(all)
	r := &all[i]
	// What remains of a namespace that was deleted by hand is removed before the preview starts over.
	deleted := live == nil && r.Created || live != nil && live.DeletionTimestamp != nil
	r.Ending = r.Ending || deleted || r.ParentUID != wanted.ParentUID
	if !r.Ending {
		r.Expires = wanted.Expires
		r.Sender = wanted.Sender
	}
	return all, *r, nil
}

func byExpiry(all []records.Preview) []records.Preview {
	all = slices.Clone(all)
	order.By(all, func(a, b *records.Preview) int { return a.Expires.Compare(b.Expires) })
	return all
}

// changePreview alters the record with a namespace's UID, if it still exists.
func (s *Service) changePreview(ctx context.Context, parent string, r records.Preview,
	alter func(*records.Preview)) (now *records.Preview, err error) {
	err = s.Records.ChangePreviews(ctx, parent, func(all []records.Preview) ([]records.Preview, error) {
		now = nil
		if i := slices.IndexFunc(all, func(other records.Preview) bool { return other.UID == r.UID }); i >= 0 {
			now = &all[i]
			alter(now)
		}
		return all, nil
	})
	return now, err
}

func (s *session) describePreview(r records.Preview, live *corev1.Namespace) releaseapi.Preview {
	p := releaseapi.Preview{
		Name: r.Name, Parent: s.namespace, Namespace: preview.Namespace(s.namespace, r.Name), Expires: r.Expires, Sender: r.Sender,
		Phase: releaseapi.PreviewAbsent,
	}
	own := live != nil && live.UID == r.UID
	switch {
	case r.Ending || own && live.DeletionTimestamp != nil:
		p.Phase = releaseapi.PreviewTerminating
	case own:
		p.Phase = releaseapi.PreviewActive
		p.Domain = live.Annotations[preview.DomainAnnotation]
	}
	return p
}

// addPreviewSettings adds what a user without access to the settings needs.
func (s *Service) addPreviewSettings(ctx context.Context, p *releaseapi.Preview) error {
	cluster, err := s.clusterName(ctx)
	if err != nil {
		return err
	}
	p.Cluster = cluster.Name
	if p.Domain, err = setting.PreviewDomain.Get(ctx, s.Records); err != nil || p.Domain == "" {
		return err
	}
	email, err := setting.ACMEEmail.Get(ctx, s.Records)
	if err != nil {
		return err
	}
	p.ACME = email != ""
	certificate, err := s.defaultCertificate(ctx)
	p.Wildcard = certificate != nil && certificate.VerifyHostname(preview.Host("any", p.Namespace, p.Domain)) == nil
	return err
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// findPreview returns the record of the preview in a namespace.
func (s *session) findPreview(ctx context.Context, namespace string) (records.Preview, error) {
	all, err := s.Records.Previews(ctx, s.namespace)
	if err != nil {
		return records.Preview{}, err
	}
	i := slices.IndexFunc(all, func(r records.Preview) bool { return preview.Namespace(s.namespace, r.Name) == namespace })
	if i < 0 {
		return records.Preview{}, apierrors.NewNotFound(previewResource, namespace)
	}
	return all[i], nil
}

func (s *session) getPreview(ctx context.Context, namespace string) (*releaseapi.Preview, error) {
	r, err := s.findPreview(ctx, namespace)
	if err != nil {
		return nil, err
	}
	live, err := s.findNamespace(ctx, namespace)
	if err != nil {
		return nil, err
	}
	p := s.describePreview(r, live)
	return &p, s.addPreviewSettings(ctx, &p)
}

// deletePreview only decides. The meta leader does the rest, as for an expired preview.
func (s *session) deletePreview(ctx context.Context, namespace string, dryRun bool) (*releaseapi.Preview, error) {
	r, err := s.findPreview(ctx, namespace)
	if err == nil && !dryRun {
		_, err = s.changePreview(ctx, s.namespace, r, func(r *records.Preview) { r.Ending = true })
	}
	r.Ending = true
	return new(s.describePreview(r, nil)), err
}

func (s *session) listPreviews(ctx context.Context) (*releaseapi.PreviewList, error) {
	all, err := s.Records.Previews(ctx, s.namespace)
	if err != nil {
		return nil, err
	}
	list := &releaseapi.PreviewList{Items: []releaseapi.Preview{}}
	for _, r := range byExpiry(all) {
		live, err := s.findNamespace(ctx, preview.Namespace(s.namespace, r.Name))
		if err != nil {
			return nil, err
		}
		p := s.describePreview(r, live)
		if p.Phase == releaseapi.PreviewActive {
			if err := s.addPreviewContents(ctx, &p); err != nil {
				return nil, err
			}
		}
		list.Items = append(list.Items, p)
	}
	return list, nil
}

func (s *session) addPreviewContents(ctx context.Context, p *releaseapi.Preview) error {
	all, err := (&session{Service: s.Service, namespace: p.Namespace}).histories(ctx)
	if err != nil {
		return err
	}
	if head := all[p.Namespace].Head(); head != nil {
		p.Release = head.Release()
		p.Release.Objects = nil
	}
	ingresses, err := s.own.NetworkingV1().Ingresses(p.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, ingress := range ingresses.Items {
		for _, rule := range ingress.Spec.Rules {
			scheme := "http://"
			if slices.ContainsFunc(ingress.Spec.TLS, func(tls networkingv1.IngressTLS) bool { return slices.Contains(tls.Hosts, rule.Host) }) {
				scheme = "https://"
			}
			p.URLs = append(p.URLs, scheme+rule.Host+"/")
		}
	}
	p.URLs = slices.Compact(slices.Sorted(slices.Values(p.URLs)))
	return nil
}
