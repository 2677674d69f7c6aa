package access

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/preview"
	"shoal/internal/sleep"
	"shoal/internal/spelling"
	"shoal/internal/warning"
	"shoal/peer/pki"
	"shoal/peer/wire/releaseapi"
)

const previewRole = "preview"

// roles are the values of --role.
var roles = map[string]struct {
	clusterRole string
	// runsPods is set if the role creates pods in its namespaces.
	runsPods bool
	// proof is a permission by which the command sees that the role applies.
	proof authorizationv1.ResourceAttributes
}{
	"view":       {"view", false, authorizationv1.ResourceAttributes{Verb: "list", Resource: "pods"}},
	"edit":       {"edit", true, authorizationv1.ResourceAttributes{Verb: "create", Resource: "pods"}},
	"admin":      {"admin", true, authorizationv1.ResourceAttributes{Verb: "create", Group: rbacv1.GroupName, Resource: "rolebindings"}},
	previewRole:  {preview.Role, false, authorizationv1.ResourceAttributes{Verb: "create", Group: releaseapi.Group, Resource: releaseapi.Previews}},
	clusterAdmin: {clusterAdmin, false, authorizationv1.ResourceAttributes{Verb: "impersonate", Resource: "users"}},
}

// The values of --auth.
const (
	byCertificate = "certificate"
	byGitHub      = "github"
)

const (
	defaultLifetime = 90 * 24 * time.Hour
	// leastLifetime is the minimum of a CertificateSigningRequest.
	leastLifetime = 10 * time.Minute
	// effectTimeout bounds the wait for the signer, and for the authorizer's cache.
	effectTimeout = time.Minute
	pollInterval  = 100 * time.Millisecond
)

type addCommand struct {
	Name       string         `arg:"" help:"The user. For OIDC, the name with the issuer's prefix."`
	Namespaces []string       `short:"n" name:"namespace" help:"A namespace; may be repeated. The first is the kubeconfig's default." sep:"none"`
	Role       []string       `help:"view, edit, admin, preview or cluster-admin. A list adds preview to another role: edit,preview."`
	Output     string         `short:"o" help:"The kubeconfig to write, with mode 0600; not a format." placeholder:"FILE"`
	For        *time.Duration `help:"How long the certificate is valid, at most a year. Default: 90d." placeholder:"DURATION"`
	Auth       string         `help:"How the user logs in: certificate, oidc or github." enum:"certificate,oidc,github" default:"certificate"`
	Allow      []string       `placeholder:"RISK" help:"host-access: no Pod Security. outside-roles: service accounts have roles elsewhere."`
	connect.Flags
}

// Help implements kong.HelpProvider.
func (*addCommand) Help() string {
	return "The roles edit and admin make the namespace enforce the Pod Security level baseline, for all users. " +
		"Repeat the command to renew the kubeconfig, or to change the role.\n\n" +
		"\tpeer access add anna -n shop -n shop-staging --role edit,preview -o anna.conf\n" +
		"\tpeer access add ben --role cluster-admin -o ben.conf\n" +
		"\tpeer access add people:cleo@example.com -n shop --role view --auth oidc"
}

// checkName accepts the names of OIDC users too, which may be longer than a certificate allows.
func checkName(name string) error {
	switch {
	case name == "":
		return errors.New("the user's name is empty")
	case strings.TrimSpace(name) != name || strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("the name %q has a space at one end, or a control character", name)
	case strings.HasPrefix(name, systemPrefix):
		return fmt.Errorf("%s is a service account or a cluster component, not a user", name)
	case name == pki.Administrator().Name:
		return fmt.Errorf("%s is the user of all kubeconfigs from `peer setup` and from the nodes: `peer revoke user/%[1]s` revokes them", name)
	}
	return nil
}

func (c *addCommand) lifetime() time.Duration {
	if c.For != nil {
		return *c.For
	}
	return defaultLifetime
}

// checkRoles accepts one role, with or without preview. Each of the others includes the lesser ones.
func (c *addCommand) checkRoles() error {
	names := distinct(c.Role)
	if len(names) == 0 {
		names = []string{""}
	}
	for _, name := range names {
		if _, known := roles[name]; known {
			continue
		}
		hint := ""
		if meant := spelling.Nearest(name, slices.Sorted(maps.Keys(roles))); meant != "" {
			hint = fmt.Sprintf(" (did you mean %s?)", meant)
		}
		return fmt.Errorf("--role must be view, edit, admin, preview or cluster-admin, not %q%s", name, hint)
	}
	if len(names) > 2 || len(names) == 2 && (!slices.Contains(names, previewRole) || slices.Contains(names, clusterAdmin)) {
		return fmt.Errorf("--role %s: name one role, or add preview to view, edit or admin", strings.Join(c.Role, ","))
	}
	return nil
}

// mainRole returns the role beside preview, or else preview.
func (c *addCommand) mainRole() string {
	for _, name := range c.Role {
		if name != previewRole {
			return name
		}
	}
	return previewRole
}

// check needs no cluster.
func (c *addCommand) check() error {
	if err := cmp.Or(checkName(c.Name), c.checkRoles()); err != nil {
		return err
	}
	role := c.mainRole()
	switch {
	case slices.Contains(c.Namespaces, ""):
		return errEmptyNamespace
	case role == clusterAdmin && len(c.Namespaces) > 0:
		return errors.New("the role cluster-admin applies to all namespaces: omit -n, or use --role admin")
	case role != clusterAdmin && len(c.Namespaces) == 0:
		return errors.New("name the project's namespace with -n")
	case roles[role].runsPods && slices.Contains(c.Namespaces, metav1.NamespaceSystem):
		return fmt.Errorf("the role %s in %s controls the cluster: use --role cluster-admin", role, metav1.NamespaceSystem)
	case slices.ContainsFunc(c.Allow, func(risk string) bool { return risk != allowHostAccess && risk != allowOutsideRoles }):
		return fmt.Errorf("the values of --allow are %s and %s, not %q", allowHostAccess, allowOutsideRoles, strings.Join(c.Allow, ","))
	case c.Output == "" && (c.Auth == byCertificate || c.Auth == byGitHub):
		return errors.New("name the kubeconfig to write with -o FILE")
	case slices.Contains([]string{"json", "yaml", "-"}, strings.ToLower(c.Output)):
		return fmt.Errorf("-o names the kubeconfig to write, not a format or a stream: for a file of that name, write -o ./%s", c.Output)
	case c.Auth != byCertificate && c.For != nil:
		return errors.New("--for is for certificates: the issuer decides how long a token is valid")
	case c.Auth != byCertificate:
		return nil
	case c.lifetime() < leastLifetime || c.lifetime() > pki.AdminCertificateLife:
		return fmt.Errorf("--for %s is not between 10m and 365d", c.lifetime())
	}
	return pki.User{Name: c.Name, Life: c.lifetime()}.Check()
}

// Run checks everything before the first change. Each later step can be repeated, and the role is bound after Pod Security is enforced.
func (c *addCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	if err := c.check(); err != nil {
		return err
	}
	s, err := open(ctx, c.Flags, source)
	if err != nil {
		return err
	}
	for _, role := range c.Role {
		if _, err := s.client.RbacV1().ClusterRoles().Get(ctx, roles[role].clusterRole, metav1.GetOptions{}); apierrors.IsNotFound(err) {
			return fmt.Errorf("the cluster has no ClusterRole %s: upgrade all peers", roles[role].clusterRole)
		} else if err != nil {
			return err
		}
	}
	unconfined, err := c.checkNamespaces(ctx, s)
	if err != nil {
		return err
	}
	d, err := ReadDirectory(ctx, s.client)
	if err != nil {
		return err
	}
	if err := c.checkAccounts(d, std.Err); err != nil {
		return err
	}
	file, err := c.prepareKubeconfig(ctx, s, source)
	if err != nil {
		return err
	}
	defer file.discard()
	if err := file.authenticate(ctx, s, c); err != nil {
		return err
	}
	for _, namespace := range unconfined {
		if err := s.enforceBaseline(ctx, namespace); err != nil {
			return err
		}
		fmt.Fprintf(std.Out, "Namespace %s now enforces the Pod Security level baseline: no host paths, host ports or privileged containers.\n",
			namespace)
	}
	for _, namespace := range c.scopes() {
		for _, role := range distinct(c.Role) {
			if err := c.bind(ctx, s, d, namespace, role, std.Out); err != nil {
				return err
			}
		}
	}
	if err := file.save(ctx, s, std.Out); err != nil {
		return err
	}
	for _, text := range c.warnings(d) {
		fmt.Fprintln(std.Err, warning.Relayed.Sentencef("%s", stdio.Plain(text)))
	}
	return nil
}

// scopes are the namespaces of the bindings. That of a ClusterRoleBinding is empty.
func (c *addCommand) scopes() []string {
	if c.mainRole() == clusterAdmin {
		return []string{""}
	}
	return distinct(c.Namespaces)
}

// bindingPrefix begins the names of the bindings that `peer access add` creates.
const bindingPrefix = "access."

var unsafeInName = regexp.MustCompile(`[^a-z0-9]+`)

// bindingName has the role, because a binding's role is immutable. The hash separates users whose names differ only in other characters.
func bindingName(user, role string) string {
	readable := strings.Trim(unsafeInName.ReplaceAllString(strings.ToLower(user), "-"), "-")
	sum := sha256.Sum256([]byte(user))
	return fmt.Sprintf("%s%s.%.40s-%x", bindingPrefix, role, readable, sum[:4])
}

// replaces reports whether a binding is that of an earlier `peer access add` with another role. The role preview adds to the others.
func (c *addCommand) replaces(b binding) bool {
	return slices.Contains(c.Namespaces, b.Namespace) && b.Name == bindingName(c.Name, b.role()) &&
		b.role() != c.mainRole() && b.role() != previewRole && c.mainRole() != previewRole
}

// bind returns when the role applies.
func (c *addCommand) bind(ctx context.Context, s *session, d *Directory, namespace, name string, out io.Writer) error {
	role := roles[name]
	b := rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: bindingName(c.Name, name), Namespace: namespace},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role.clusterRole},
		Subjects:   []rbacv1.Subject{userSubject(c.Name)},
	}
	var err error
	text := fmt.Sprintf("%s has the role %s in %s", c.Name, name, namespace)
	if namespace == "" {
		text = c.Name + " is an administrator of the cluster"
		_, err = s.client.RbacV1().ClusterRoleBindings().Create(ctx, (*rbacv1.ClusterRoleBinding)(&b), metav1.CreateOptions{})
	} else {
		_, err = s.client.RbacV1().RoleBindings(namespace).Create(ctx, &b, metav1.CreateOptions{})
	}
	if apierrors.IsAlreadyExists(err) {
		err = s.setSubject(ctx, binding(b), c.Name, true)
	}
	if err != nil {
		return fmt.Errorf("create %s: %w", binding(b), err)
	}
	for _, old := range d.bindingsOf(rbacv1.UserKind, c.Name) {
		if old.Namespace == namespace && name != previewRole && c.replaces(old) {
			if err := s.unbind(ctx, old, c.Name); err != nil {
				return fmt.Errorf("remove the previous role, %s: %w", old, err)
			}
			text += ", instead of " + old.role()
		}
	}
	role.proof.Namespace = namespace
	ctx, cancel := context.WithTimeout(ctx, effectTimeout)
	defer cancel()
	err = sleep.Until(ctx, sleep.Poll{Every: pollInterval, Timeout: sleep.Forever}, func() (string, error) {
		may, err := s.userMay(ctx, c.Name, nil, role.proof)
		return sleep.Unless(may, "access is still denied"), err
	})
	if err != nil {
		return fmt.Errorf("%s exists, but does not give %s the role: %w", binding(b), c.Name, err)
	}
	_, err = fmt.Fprintln(out, text+".")
	return err
}

// warnings name the ways in which the user gets more than the command says. d is from before the change.
func (c *addCommand) warnings(d *Directory) (warnings []string) {
	if until := d.validUntil(c.Name, ""); !until.IsZero() {
		warnings = append(warnings, warning.Surprise.Textf("earlier kubeconfigs of %s have this role too, until %s. If one was lost, "+
			"run `peer access remove %s` and add the user again", c.Name, until.UTC().Format(time.DateOnly), connect.Quote(c.Name)))
	}
	for _, b := range d.bindingsOf(rbacv1.UserKind, c.Name) {
		applies := b.Namespace == "" || slices.Contains(c.Namespaces, b.Namespace)
		if applies && !c.replaces(b) && b.role() != c.mainRole() && b.role() != previewRole {
			warnings = append(warnings, warning.Surprise.Textf("%s keeps the role %s, by %s", c.Name, b.role(), b))
		}
	}
	return warnings
}

// checkAccounts refuses a role with which the user can run pods as service accounts that have roles in other namespaces.
func (c *addCommand) checkAccounts(d *Directory, out io.Writer) error {
	if !roles[c.mainRole()].runsPods {
		return nil
	}
	elsewhere := func(b binding) bool { return !slices.Contains(c.Namespaces, b.Namespace) }
	for _, namespace := range c.scopes() {
		accounts := d.accountsIn(namespace, elsewhere)
		if len(accounts) == 0 {
			continue
		}
		text := stdio.Plain(fmt.Sprintf("%s can act as the service accounts %s, which have roles outside %s", c.Name, abridged(accounts), namespace))
		if !slices.Contains(c.Allow, allowOutsideRoles) {
			return fmt.Errorf("with that role, %s: move them to another namespace, or accept that with --allow %s; nothing was changed", text,
				allowOutsideRoles)
		}
		fmt.Fprintln(out, warning.Accepted.Sentencef("%s", text))
	}
	return nil
}
