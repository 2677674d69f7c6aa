package up

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/git"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// checkOrigin asks for consent if there is evidence that the release is another project's, and has the next revision record this project's origin.
// Projects are named after their directories, and many are in one called docker or app.
func (p *Project) checkOrigin(ctx context.Context, std stdio.Streams, t *target, project *compose.Project) error {
	own := originOf(ctx, project.WorkingDir)
	t.releases.Origin = &own
	t.recordCommit(ctx, std, project.WorkingDir)
	deployed, err := t.releases.Get(ctx, t.release, 0)
	switch {
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err): // the plan reports what is missing
		return nil
	case err != nil:
		return err
	case deployed.Origin == nil:
		return nil
	}
	if other := otherProject(ctx, *deployed.Origin, own, project, p.ProjectName != ""); other != "" {
		return p.consent(ctx, std, riskOtherOrigin,
			fmt.Sprintf("release %s was deployed from %s, which is another project; this command would act on its services and data",
				t.release, other),
			"give this project a name of its own with -p")
	}
	if !t.id.FromDirectory || t.preview != nil || !isUnrelated(*deployed.Origin, own) || t.checkout.knows(ctx, deployed.Commit.OfCheckout()) {
		return nil
	}
	if isStranger, err := t.isStranger(ctx); !isStranger {
		if err == nil && load.HasFile(deployed.Origin.Directory) { // one user's copy looks like a namesake
			t.noteNamesake(ctx, deployed.Origin.Directory, project)
			warning.Inherent.Printf(std.Out, "release %s was deployed from %s; if that is another project, give this one a name of its own with -p",
				t.release, stdio.Plain(deployed.Origin.Directory))
		}
		return err
	}
	return p.consent(ctx, std, riskOtherOrigin,
		fmt.Sprintf("release %s was deployed by %s from %s, and only the name of its directory says that this is the same project; this command "+
			"would act on its services and data", t.release, deployed.Sender, deployed.Origin.Directory),
		fmt.Sprintf("give this project a name of its own with -p; if it is the same, add `name: %s` to the Compose file", t.id.Base))
}

// isUnrelated reports whether two origins are different directories, of which at least one has no Git remote.
func isUnrelated(deployed, own releaseapi.Origin) bool {
	inGit := len(deployed.Repositories) > 0 && len(own.Repositories) > 0
	return !inGit && deployed.Directory != "" && deployed.Directory != own.Directory
}

// isStranger reports whether the user has sent none of the release's revisions. So two who deploy in turn are asked only once.
func (t *target) isStranger(ctx context.Context) (bool, error) {
	self, err := t.api.AuthenticationV1().SelfSubjectReviews().Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return false, fmt.Errorf("compare the release's users with you: %w", err)
	}
	revisions, err := t.releases.List(ctx)
	if err != nil && !apierrors.IsForbidden(err) {
		return false, fmt.Errorf("compare the release's users with you: %w", err)
	}
	isOwn := func(r releaseapi.Release) bool {
		return r.Name == t.release && r.Sender == self.Status.UserInfo.Username
	}
	return !slices.ContainsFunc(revisions, isOwn), nil
}

// otherProject names the origin of the deployed project if it is not this project; otherwise "". A different directory alone proves nothing:
// a project is deployed from laptops, from CI and from archives.
func otherProject(ctx context.Context, deployed, own releaseapi.Origin, project *compose.Project, named bool) string {
	named = named || project.Name != loader.NormalizeProjectName(filepath.Base(project.WorkingDir))
	if len(deployed.Repositories) > 0 && len(own.Repositories) > 0 {
		if !slices.ContainsFunc(deployed.Repositories, func(a string) bool {
			return slices.ContainsFunc(own.Repositories, func(b string) bool { return ownerAndName(a) == ownerAndName(b) })
		}) {
			return deployed.Repositories[0]
		}
		// A project that has moved within its repository has left no Compose file behind.
		relative, err := filepath.Rel(filepath.FromSlash("/"+own.Path), filepath.FromSlash("/"+deployed.Path))
		if err != nil || relative == "." {
			return ""
		}
		if dir := filepath.Join(own.Directory, relative); load.HasFile(dir) && (!named || hasOtherServices(ctx, dir, project)) {
			return path.Join(deployed.Repositories[0], deployed.Path)
		}
		return ""
	}
	if dir := deployed.Directory; !named && dir != own.Directory && load.HasFile(dir) && hasOtherServices(ctx, dir, project) {
		return dir
	}
	return ""
}

// hasOtherServices reports whether the project in a directory and this one each have a service that the other lacks. A service with another image
// counts as another service, but a new tag does not.
func hasOtherServices(ctx context.Context, dir string, project *compose.Project) bool {
	other, _, err := load.Project(ctx, load.Options{Dir: dir, Environ: os.Environ()})
	if err != nil {
		return false
	}
	a, b := serviceKinds(other), serviceKinds(project)
	lacks := func(have, want []string) bool {
		return slices.ContainsFunc(want, func(kind string) bool { return !slices.Contains(have, kind) })
	}
	return lacks(a, b) && lacks(b, a)
}

// serviceKinds identifies each service by its name and its image's repository.
func serviceKinds(project *compose.Project) (kinds []string) {
	for name, service := range project.AllServices() {
		image, _, _ := strings.Cut(path.Base(strings.ReplaceAll(service.Image, "@", ":")), ":")
		kinds = append(kinds, name+" "+image)
	}
	return kinds
}

// originOf describes a directory. Without Git, or outside a repository, it has only the path.
func originOf(ctx context.Context, dir string) releaseapi.Origin {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	read := func(args ...string) string {
		out, _ := git.Run(ctx, dir, args...) // recordCommit warns if Git fails
		return out
	}
	origin := releaseapi.Origin{Directory: dir, Path: strings.TrimSuffix(read("rev-parse", "--show-prefix"), "/")}
	for line := range strings.Lines(read("config", "--local", "--get-regexp", `^remote\..*\.url$`)) {
		_, remote, _ := strings.Cut(strings.TrimSpace(line), " ")
		if name := repositoryName(remote); name != "" && len(origin.Repositories) < maxRemotes && !slices.Contains(origin.Repositories, name) {
			origin.Repositories = append(origin.Repositories, name)
		}
	}
	return origin
}

const maxRemotes = 16

// repositoryName returns HOST/PATH of a remote's URL, or "" for a local path and for what cannot be read. CI runners put tokens into the user
// and the password.
func repositoryName(remote string) string {
	if !strings.Contains(remote, "://") { // [USER@]HOST:PATH
		host, repository, found := strings.Cut(remote[strings.LastIndex(remote, "@")+1:], ":")
		if !found || len(host) < 2 || strings.ContainsAny(host, `/\`) { // one letter is a drive
			return ""
		}
		remote = "ssh://" + host + "/" + repository
	}
	address, err := url.Parse(remote)
	if err != nil || address.Hostname() == "" || strings.Contains(address.Path, "@") { // the @ of a password that has a slash
		return ""
	}
	return strings.ToLower(strings.TrimSuffix(path.Join(address.Hostname(), address.Path), ".git"))
}

// ownerAndName is the end of a repository's path. What precedes it differs between SSH and HTTPS, with host aliases, and on mirrors.
func ownerAndName(repository string) string {
	segments := slices.DeleteFunc(strings.Split(repository, "/")[1:], func(segment string) bool { return segment == "_git" })
	return strings.Join(segments[max(0, len(segments)-2):], "/")
}
