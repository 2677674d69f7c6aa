package access

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/spelling"
	"shoal/peer/pki"
	"shoal/peer/pki/issued"
)

const (
	systemPrefix = "system:"
	mastersGroup = "system:masters"
	clusterAdmin = "cluster-admin"
)

// binding is a RoleBinding, or without a namespace a ClusterRoleBinding, which has the same fields.
type binding rbacv1.RoleBinding

func (b binding) String() string {
	if b.Namespace == "" {
		return "ClusterRoleBinding " + b.Name
	}
	return "RoleBinding " + b.Namespace + "/" + b.Name
}

func (b binding) names(kind, name string) bool {
	return slices.ContainsFunc(b.Subjects, func(s rbacv1.Subject) bool { return s.Kind == kind && s.Name == name })
}

// role is the role's name as --role takes it.
func (b binding) role() string {
	if b.RoleRef.Kind == "Role" {
		return "Role/" + b.RoleRef.Name
	}
	if b.RoleRef.Name == roles[previewRole].clusterRole {
		return previewRole
	}
	return b.RoleRef.Name
}

// isComponent reports whether a subject is one that the cluster itself has bound. A subject that was added to a default binding is not.
func (b binding) isComponent(s rbacv1.Subject) bool {
	builtin := b.Labels["kubernetes.io/bootstrapping"] != "" || strings.HasPrefix(b.Name, systemPrefix) || strings.HasPrefix(b.Name, "shoal:")
	return builtin && (strings.HasPrefix(s.Name, systemPrefix) || s.Kind == rbacv1.ServiceAccountKind && s.Namespace == metav1.NamespaceSystem)
}

// isApplied reports whether the binding comes from a manifest, which would restore a removed subject.
func (b binding) isApplied() bool {
	serverSide := func(f metav1.ManagedFieldsEntry) bool { return f.Operation == metav1.ManagedFieldsOperationApply }
	return slices.ContainsFunc(b.ManagedFields, serverSide) ||
		b.Annotations[corev1.LastAppliedConfigAnnotation] != "" || b.Annotations["meta.helm.sh/release-name"] != ""
}

// accountOf returns a service account subject as NAMESPACE/NAME.
func (b binding) accountOf(s rbacv1.Subject) string {
	return cmp.Or(s.Namespace, b.Namespace) + "/" + s.Name
}

// Directory is what a cluster knows about its users. Its methods are pure.
type Directory struct {
	bindings     []binding
	certificates issued.List
	revocations  pki.Revocations
	now          time.Time
}

// ReadDirectory reads all role bindings, and the records of issued and revoked certificates.
func ReadDirectory(ctx context.Context, client kubernetes.Interface) (*Directory, error) {
	d := &Directory{now: time.Now()}
	clusterWide, err := client.RbacV1().ClusterRoleBindings().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list the role bindings: %w", err)
	}
	for _, b := range clusterWide.Items {
		d.bindings = append(d.bindings, binding(b))
	}
	namespaced, err := client.RbacV1().RoleBindings(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list the role bindings: %w", err)
	}
	for _, b := range namespaced.Items {
		d.bindings = append(d.bindings, binding(b))
	}
	if d.certificates, err = readRecord(ctx, client, issued.Name, issued.Key, issued.Parse); err != nil {
		return nil, err
	}
	d.revocations, err = readRecord(ctx, client, pki.RevocationsName, pki.RevocationsKey, pki.ParseRevocations)
	return d, err
}

// bindingsOf returns the bindings that name a subject.
func (d *Directory) bindingsOf(kind, name string) []binding {
	return slices.DeleteFunc(slices.Clone(d.bindings), func(b binding) bool { return !b.names(kind, name) })
}

// valid returns the certificates that have neither expired nor been revoked.
func (d *Directory) valid() issued.List {
	return slices.DeleteFunc(slices.Clone(d.certificates), func(c issued.Certificate) bool {
		return c.Expires.Before(d.now) || d.revocations.RefuseSigned(c.User, c.Signed) != nil
	})
}

// validUntil returns when the last valid certificate of a user expires, or the zero time. With a group, only that group's certificates count.
func (d *Directory) validUntil(user, group string) (last time.Time) {
	for _, c := range d.valid() {
		if c.User == user && (group == "" || slices.Contains(c.Groups, group)) && c.Expires.After(last) {
			last = c.Expires
		}
	}
	return last
}

// groupsOf returns the groups in a user's recorded certificates, also in revoked ones.
func (d *Directory) groupsOf(user string) (groups []string) {
	for _, c := range d.certificates {
		if c.User == user {
			groups = append(groups, c.Groups...)
		}
	}
	return distinct(groups)
}

// bound returns the users or the groups that have a role.
func (d *Directory) bound(kind string) (names []string) {
	for _, b := range d.bindings {
		for _, s := range b.Subjects {
			if s.Kind == kind && !b.isComponent(s) {
				names = append(names, s.Name)
			}
		}
	}
	return distinct(names)
}

// users returns the names in bindings and in recorded certificates.
func (d *Directory) users() []string {
	names := append(d.bound(rbacv1.UserKind), pki.Administrator().Name)
	for _, c := range d.certificates {
		names = append(names, c.User)
	}
	return distinct(names)
}

// unknown returns a warning for a name that the cluster has never seen, or "". A mistyped name is revoked like any other.
func (d *Directory) unknown(user string) string {
	known := d.users()
	if slices.Contains(known, user) {
		return ""
	}
	text := "no role is bound to the name " + user + ", and the name is otherwise unknown: if it was mistyped, the intended user still has access"
	if meant := spelling.Nearest(user, known); meant != "" {
		text += fmt.Sprintf(" (did you mean %q?)", meant)
	}
	return text
}

// AfterRevocation says what else is known of a user whose credentials were revoked. It returns "" if there is nothing to say.
func (d *Directory) AfterRevocation(user string) string {
	var names []string
	for _, b := range d.bindingsOf(rbacv1.UserKind, user) {
		names = append(names, b.String())
	}
	if len(names) == 0 {
		return d.unknown(user)
	}
	return user + " is named in " + strings.Join(names, ", ") + ": permissions that remain, also with a new certificate. " +
		"`peer access remove` ends them"
}

// accountsIn returns the service accounts of a namespace that have a role, as NAMESPACE/NAME. The empty namespace stands for all.
func (d *Directory) accountsIn(namespace string, wanted func(binding) bool) (accounts []string) {
	for _, b := range d.bindings {
		for _, s := range b.Subjects {
			within := namespace == "" || cmp.Or(s.Namespace, b.Namespace) == namespace
			if s.Kind == rbacv1.ServiceAccountKind && within && !b.isComponent(s) && wanted(b) {
				accounts = append(accounts, b.accountOf(s))
			}
		}
	}
	return distinct(accounts)
}

func distinct(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
