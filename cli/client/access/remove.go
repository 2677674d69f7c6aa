package access

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

type removeCommand struct {
	Name string `arg:"" help:"The user, as 'peer access list' shows it."`
	stdio.Consent
	connect.Flags
}

// Help implements kong.HelpProvider.
func (*removeCommand) Help() string {
	return "The user's certificates, web UI sessions, registry passwords and OIDC tokens are refused at once, and their open requests are closed. " +
		"An unknown name is revoked too, but the exit status is 1.\n\n\tpeer access remove anna\n\tpeer access remove people:anna@example.com --yes"
}

// removal is what removing a user does, and what it cannot do.
type removal struct {
	bindings []binding
	// unfinished are the user's revisions in progress. Peers roll back as the sender, which fails after a revocation.
	unfinished []string
	remains    []string
	// unknown is the warning for a name that the cluster has never seen.
	unknown string
}

// Run revokes first, because that alone locks the user out if the command is interrupted.
func (c *removeCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	if err := checkName(c.Name); err != nil {
		return err
	}
	s, err := open(ctx, c.Flags, source)
	if err != nil {
		return err
	}
	self, err := s.client.AuthenticationV1().SelfSubjectReviews().Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	if self.Status.UserInfo.Username == c.Name {
		return fmt.Errorf("%s is the user of this kubeconfig: run the command as another administrator, or on a node", c.Name)
	}
	r := s.planRemoval(ctx, c.Name)
	plan := func() error {
		fmt.Fprintf(std.Out, "Plan:\n- the certificates, sessions and OIDC tokens that %s has so far are refused\n", c.Name)
		for _, b := range r.bindings {
			fmt.Fprintln(std.Out, stdio.Plain(fmt.Sprintf("- %s is removed from %s (%s)", c.Name, b, b.role())))
		}
		if r.unknown != "" {
			fmt.Fprintln(std.Out, warning.Failed.Sentencef("%s", stdio.Plain(r.unknown)))
		}
		r.printRest(std.Out)
		return nil
	}
	if !c.Yes && !c.DryRun && !std.Interactive() { // a script must not take the plan for a removal
		return errors.Join(plan(), errors.New("nothing was changed: there is no terminal to confirm on, use --yes"))
	}
	return c.Approve(ctx, std, stdio.Change{
		Plan: plan, Question: "Remove " + c.Name + "?", Apply: func() error { return c.apply(ctx, s, r, std.Out) },
	})
}

func (c *removeCommand) apply(ctx context.Context, s *session, r removal, out io.Writer) error {
	since, err := Revoke(ctx, s.client, c.Name)
	if err != nil {
		return errors.Join(err, c.unbindDuring(ctx, s, err, out))
	}
	fmt.Fprintf(out, "The certificates, sessions and OIDC tokens of %s from before %s are refused.\n", c.Name, since.UTC().Format(time.RFC3339))
	d, err := ReadDirectory(ctx, s.client) // the user may have created bindings since the plan
	if err != nil {
		remain := fmt.Errorf("%w; the role bindings of %s remain where they cannot be read: run the command again", err, c.Name)
		return errors.Join(remain, c.unbindDuring(ctx, s, err, out))
	}
	failures := []error{c.unbindAll(ctx, s, d, out)}
	r.printRest(out)
	fmt.Fprintln(out, BackupAdvice)
	if r.unknown != "" {
		failures = append(failures, errors.New(stdio.Plain(r.unknown)))
	}
	return errors.Join(failures...)
}

// unbindDuring removes the user from the bindings that can be read, if the error outage says that a shard is down. The user then loses
// access to the other shards' namespaces, also without a revocation.
func (c *removeCommand) unbindDuring(ctx context.Context, s *session, outage error, out io.Writer) error {
	if !apierrors.IsServiceUnavailable(outage) && !apierrors.IsTimeout(outage) {
		return nil
	}
	return c.unbindAll(ctx, s, s.readableBindings(ctx), out)
}

func (c *removeCommand) unbindAll(ctx context.Context, s *session, d *Directory, out io.Writer) (failed error) {
	for _, b := range d.bindingsOf(rbacv1.UserKind, c.Name) {
		if err := s.unbind(ctx, b, c.Name); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s still names %s: %w", b, c.Name, err))
			continue
		}
		fmt.Fprintln(out, stdio.Plain(fmt.Sprintf("Removed from %s (%s).", b, b.role())))
	}
	return failed
}

// parallelLists is how many namespaces are read at once. Each one of a shard that is down takes ten seconds.
const parallelLists = 32

// readableBindings reads the bindings namespace by namespace, and omits those that cannot be read. The result has no certificates.
func (s *session) readableBindings(ctx context.Context) *Directory {
	d := &Directory{}
	if clusterWide, err := s.client.RbacV1().ClusterRoleBindings().List(ctx, metav1.ListOptions{}); err == nil {
		for _, b := range clusterWide.Items {
			d.bindings = append(d.bindings, binding(b))
		}
	}
	namespaces := s.namespaces(ctx)
	lists := make([][]rbacv1.RoleBinding, len(namespaces))
	var reads errgroup.Group
	reads.SetLimit(parallelLists)
	for i, namespace := range namespaces {
		reads.Go(func() error {
			list, err := s.client.RbacV1().RoleBindings(namespace).List(ctx, metav1.ListOptions{})
			if err == nil {
				lists[i] = list.Items
			}
			return err
		})
	}
	_ = reads.Wait() // the caller reports the outage
	for _, b := range slices.Concat(lists...) {
		d.bindings = append(d.bindings, binding(b))
	}
	return d
}

func (r removal) printRest(out io.Writer) {
	for _, revision := range r.unfinished {
		fmt.Fprintln(out, warning.Downtime.Sentencef("%s is in progress. If it fails, it is not rolled back: run `peer undo` then.", revision))
	}
	fmt.Fprintln(out, "What remains:")
	for _, line := range r.remains {
		fmt.Fprintln(out, "- "+stdio.Plain(line))
	}
}

// unbind removes a user from a binding, which need not exist any more.
func (s *session) unbind(ctx context.Context, b binding, user string) error {
	if err := s.setSubject(ctx, b, user, false); !apierrors.IsNotFound(err) {
		return err
	}
	return nil
}

// setSubject adds a user to a binding or removes the user. It deletes a binding that has no subject left.
func (s *session) setSubject(ctx context.Context, b binding, user string, bound bool) error {
	all, namespaced := s.client.RbacV1().ClusterRoleBindings(), s.client.RbacV1().RoleBindings(b.Namespace)
	return retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		current, err := s.getBinding(ctx, b)
		if err != nil || binding(*current).names(rbacv1.UserKind, user) == bound {
			return err
		}
		current.Subjects = slices.DeleteFunc(current.Subjects, func(s rbacv1.Subject) bool { return s.Kind == rbacv1.UserKind && s.Name == user })
		if bound {
			current.Subjects = append(current.Subjects, userSubject(user))
		}
		unchanged := metav1.DeleteOptions{Preconditions: &metav1.Preconditions{ResourceVersion: &current.ResourceVersion}}
		switch empty := len(current.Subjects) == 0; {
		case b.Namespace == "" && empty:
			err = all.Delete(ctx, b.Name, unchanged)
		case b.Namespace == "":
			_, err = all.Update(ctx, (*rbacv1.ClusterRoleBinding)(current), metav1.UpdateOptions{})
		case empty:
			err = namespaced.Delete(ctx, b.Name, unchanged)
		default:
			_, err = namespaced.Update(ctx, current, metav1.UpdateOptions{})
		}
		return err
	})
}

func userSubject(name string) rbacv1.Subject {
	return rbacv1.Subject{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: name}
}

func (s *session) getBinding(ctx context.Context, b binding) (*rbacv1.RoleBinding, error) {
	if b.Namespace != "" {
		return s.client.RbacV1().RoleBindings(b.Namespace).Get(ctx, b.Name, metav1.GetOptions{})
	}
	current, err := s.client.RbacV1().ClusterRoleBindings().Get(ctx, b.Name, metav1.GetOptions{})
	return (*rbacv1.RoleBinding)(current), err
}

// planTimeout keeps a shard without quorum from delaying a revocation.
const planTimeout = 20 * time.Second

// planRemoval must run while the user still has the roles. What it cannot read is a line of the result, and does not prevent the revocation.
func (s *session) planRemoval(ctx context.Context, user string) removal {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	const unread = "Possibly more, because of an error: "
	var r removal
	d, err := ReadDirectory(ctx, s.client)
	if err != nil {
		r.remains = append(r.remains, unread+err.Error())
		return r
	}
	r.bindings = d.bindingsOf(rbacv1.UserKind, user)
	r.unknown = d.unknown(user)
	groups := d.groupsOf(user)
	held := slices.Clone(r.bindings)
	for _, group := range groups {
		held = append(held, d.bindingsOf(rbacv1.GroupKind, group)...)
	}
	var namespaces []string
	for _, b := range held {
		namespaces = append(namespaces, b.Namespace)
	}
	if slices.Contains(groups, mastersGroup) { // also if its default binding was deleted
		namespaces = append(namespaces, "")
	}
	for _, namespace := range distinct(namespaces) {
		remains, err := s.remainsIn(ctx, d, namespace, user, groups)
		if err != nil {
			remains = append(remains, unread+err.Error())
		}
		r.remains = append(r.remains, remains...)
	}
	if slices.Contains(namespaces, "") {
		namespaces = s.namespaces(ctx)
	}
	for _, namespace := range distinct(namespaces) {
		r.unfinished = append(r.unfinished, s.unfinished(ctx, namespace, user)...)
	}
	for _, b := range r.bindings {
		if b.isApplied() {
			r.remains = append(r.remains, fmt.Sprintf("The manifest of %s: remove the user there, or applying it binds the name again.", b))
		}
	}
	if bound := d.bound(rbacv1.GroupKind); len(bound) > 0 {
		r.remains = append(r.remains, "The roles of the groups "+abridged(bound)+". A new OIDC login gets those of its groups.")
	}
	r.remains = append(r.remains, "An account at an OIDC issuer, and SSH access to the nodes, if the user has them.")
	return r
}

// remainsIn lists the credentials that a user may have copied or created in a namespace, or with "" in the whole cluster.
func (s *session) remainsIn(ctx context.Context, d *Directory, namespace, user string, groups []string) (remains []string, err error) {
	may := func(verb, group, resource, subresource string) bool {
		what := authorizationv1.ResourceAttributes{Namespace: namespace, Verb: verb, Group: group, Resource: resource, Subresource: subresource}
		allowed, failed := s.userMay(ctx, user, groups, what)
		err = errors.Join(err, failed)
		return allowed
	}
	where := "in " + namespace
	if namespace == "" {
		where = "in all namespaces"
	}
	if may("get", "", "secrets", "") || may("list", "", "secrets", "") || may("create", "", "pods", "") {
		secrets, failed := s.client.CoreV1().Secrets(namespace).List(ctx, metav1.ListOptions{FieldSelector: "type!=" + releaseapi.RecordType})
		if failed != nil {
			return nil, fmt.Errorf("list the Secrets %s: %w", where, failed)
		}
		remains = append(remains, copiesOf(secrets.Items, where)...)
	}
	if slices.ContainsFunc(d.bindingsOf(rbacv1.UserKind, user), func(b binding) bool { return b.Namespace == namespace && b.role() == previewRole }) {
		remains = append(remains, "Copies of the preview variables "+where+".")
	}
	if accounts := d.accountsIn(namespace, func(binding) bool { return true }); len(accounts) > 0 && may("create", "", "serviceaccounts", "token") {
		remains = append(remains, "Tokens that the user created for the service accounts "+abridged(accounts)+
			". Delete and re-create an account to invalidate its tokens.")
	}
	if may("create", rbacv1.GroupName, "rolebindings", "") {
		remains = append(remains, "Roles that the user gave to others "+where+": review `peer access list`.")
	}
	if namespace == "" && may("impersonate", "", "users", "") {
		remains = append(remains, "Join tokens (`peer token list`), kubeconfigs for other names, and copies of the cluster's keys: "+
			"see `peer help key-rotation`.")
	}
	return remains, err
}

// namespaces returns the names of all namespaces. Its callers do what they can, so it ignores errors.
func (s *session) namespaces(ctx context.Context) (names []string) {
	list, err := s.client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil
	}
	for _, namespace := range list.Items {
		names = append(names, namespace.Name)
	}
	return names
}

// unfinished names a user's revisions that are in progress. An error must not prevent the revocation, so it is ignored.
func (s *session) unfinished(ctx context.Context, namespace, user string) (names []string) {
	client, err := releases.New(s.Config, namespace)
	if err != nil {
		return nil
	}
	revisions, _ := client.List(ctx)
	for _, r := range revisions {
		if r.Sender == user && !r.State.Final() {
			names = append(names, fmt.Sprintf("revision %d of release %s/%s", r.Revision, namespace, r.Name))
		}
	}
	return names
}

// abridged lists the first names.
func abridged(names []string) string {
	const listed = 10
	if len(names) > listed {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:listed], ", "), len(names)-listed)
	}
	return strings.Join(names, ", ")
}
