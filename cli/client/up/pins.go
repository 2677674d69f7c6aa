package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	dockerref "github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	"shoal/cli/client/compose"
	"shoal/cli/client/images"
	"shoal/internal/rules/imagename"
	"shoal/internal/warning"
	"shoal/peer/wire/imageapi"
)

// Values of --copy-images, beside the default.
const (
	copyAll  = "all"
	copyNone = "none"
)

// copyError is a failed push of an image that nodes can also pull from its own registry.
type copyError struct{ error }

func (e *external) warn(class warning.Class, format string, args ...any) {
	e.findings = append(e.findings, compose.Finding{Severity: compose.Warning, Key: e.reference, Message: class.Textf(format, args...)})
}

func registryOf(reference string) string {
	parsed, err := name.ParseReference(reference)
	if err != nil {
		return ""
	}
	return parsed.Context().RegistryStr()
}

// inspect pins an image, and sees to it that the pin stays available.
func (s *imageSet) inspect(ctx context.Context, e *external, last pinned) {
	platforms := s.platforms
	if e.platform != "" {
		platforms = []string{e.platform}
	}
	origin := cmp.Or(last.Origin, last.Reference)
	e.pinned = pinned{Image: last.Image, Private: last.Private}
	e.pinned.Reference = origin
	if origin == "" || e.refresh || imagename.IsLocal(origin) {
		s.resolveTag(ctx, e, platforms)
	} else if last.Private != "" || s.flags.WithRegistryAuth {
		e.login, _ = images.FindLogin(origin) // without one, the release keeps its own
	}
	if e.err != nil && imagename.IsLocal(last.Origin) && !s.flags.Pull && !s.lost(ctx, last) { // its namespace may be gone
		e.err = nil
		e.pinned = last
		e.warn(warning.Failed, "the image cannot be read any more, so the release keeps its copy")
		return
	}
	if e.err != nil || s.needsNoCopy(e.pinned.Reference, last) || s.keepCopy(ctx, e, last, platforms) || imagename.IsLocal(e.pinned.Reference) {
		return
	}
	registry := registryOf(e.pinned.Reference)
	_, had := s.last.Logins[registry]
	if e.login != nil && s.flags.WithRegistryAuth || had && last.Private != "" { // for a public image, a login raises the nodes' rate limit
		e.pinned.Private = registry
	}
	s.checkPin(ctx, e, e.pinned.Reference == origin && !e.refresh)
}

// isOwn reports whether an image is in the release's namespace of the cluster's registry.
func (s *imageSet) isOwn(reference string) bool {
	return strings.HasPrefix(reference, imagename.Host+"/"+s.target.namespace+"/")
}

// needsNoCopy is false for a new image of another namespace, which may be deleted, and from which the pods may not pull. An image that is
// deployed already stays as it is, because a copy would restart its service.
func (s *imageSet) needsNoCopy(reference string, last pinned) bool {
	return s.isOwn(reference) || imagename.IsLocal(reference) && reference == last.Reference && s.flags.CopyImages != copyAll
}

func (s *imageSet) resolveTag(ctx context.Context, e *external, platforms []string) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	info, err := s.registry.Inspect(ctx, e.reference, platforms...)
	if _, wrongPlatform := errors.AsType[*images.PlatformError](err); wrongPlatform {
		e.err = fmt.Errorf("%s: %w", e.users[0], err)
	} else if err != nil {
		e.err = fmt.Errorf("%s: %w\n  fix: check the name and your login; use --insecure-registry for plain HTTP; "+
			"or set `pull_policy: never` for an image that the nodes have\n%s", e.users[0], err, s.target.howToUpload(e.reference))
	}
	e.pinned = pinned{Image: imageOf(info.Reference, info.Platforms, info.Config)}
	e.login = info.Login
	if info.Private {
		e.pinned.Private = info.Registry
	}
}

// howToUpload returns the steps that deploy an image which only this machine has.
func (t *target) howToUpload(reference string) string {
	namespace, _, _ := strings.Cut(strings.TrimPrefix(reference, imagename.Host+"/"), "/")
	if imagename.IsLocal(reference) && t.id.Stage != "" && namespace != t.namespace {
		return fmt.Sprintf("  if you may not read the image, an administrator grants that with `peer create rolebinding pull-USER -n %s "+
			"--clusterrole %s --user USER`; it covers all images of that namespace", namespace, imageapi.PullerRole)
	}
	if imagename.IsLocal(reference) {
		return "  to upload it, run `peer image push IMAGE " + reference + "`"
	}
	push := "`peer image push -n " + t.namespace + " "
	if t.missing {
		push = "`peer create namespace " + t.namespace + "` and " + push
	}
	unpinned, _, _ := strings.Cut(reference, "@") // the push names the image after its last part
	return fmt.Sprintf("  if only this machine has the image, run %s%s`, and write `image: %s/%s/%s` in the Compose file",
		push, reference, imagename.Host, t.namespace, path.Base(unpinned))
}

// keepCopy points a pin at a copy in the cluster's registry, and reports whether it did. Many registries delete a manifest when its tag moves,
// and logins expire. Docker Hub does neither for a public image.
func (s *imageSet) keepCopy(ctx context.Context, e *external, last pinned, platforms []string) bool {
	origin, input := e.pinned.Reference, strings.Join(platforms, " ")
	has := last.Origin == origin && !s.lost(ctx, last)
	wanted := s.flags.CopyImages == copyAll || e.pinned.Private != "" || registryOf(origin) != name.DefaultRegistry || last.Origin == origin
	if wanted && s.flags.CopyImages != copyNone && (!has || last.Input != input) {
		var err error
		if e.copy, err = s.registry.Copy(ctx, origin, platforms); err == nil {
			e.pinned.Origin = origin
			e.pinned.Input = input
			e.pinned.Architectures = architectures(e.copy.Platforms())
			return true
		}
		e.warn(warning.Unavailable, "not copied to the cluster's registry: %v", err)
	}
	if has {
		e.pinned = last
	}
	return has
}

// scheduleCopy notes the copy of an image for the push.
func (s *imageSet) scheduleCopy(e *external) {
	repository := e.reference
	if named, err := dockerref.ParseNormalizedNamed(e.reference); err == nil {
		repository = named.Name()
	}
	e.pinned.Reference = s.schedule(e.copy, compose.Name(repository))
	s.pending[len(s.pending)-1].isCopy = true
	s.findings = append(s.findings, compose.Finding{
		Key: e.reference, Message: "copied to the cluster's registry, so that it stays available; --copy-images=none lets the nodes pull it",
	})
}

// checkPin tries what a node without the image would do. A failed request proves nothing.
func (s *imageSet) checkPin(ctx context.Context, e *external, isOld bool) {
	var login *authn.AuthConfig
	if stored, has := s.last.Logins[e.pinned.Private]; has {
		login = &stored
	}
	if login == nil && (!isOld || e.pinned.Private != "") {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	switch err := s.registry.Check(ctx, e.pinned.Reference, login); {
	case errors.Is(err, images.ErrNotFound):
		e.warn(warning.Unavailable,
			"its registry no longer has the pinned digest, so only nodes that have the image can start it; --pull resolves the tag again")
	case errors.Is(err, images.ErrDenied) && login != nil:
		e.expired = true
	}
}

// keepLogin reports whether the release has a login for a private image. A login is copied only with the user's consent, because everybody who
// may read the namespace's Secrets gets it.
func (s *imageSet) keepLogin(ctx context.Context, e *external, asked map[string]bool) bool {
	registry, needed := e.pinned.Private, e.pinned.Origin == ""
	_, has := s.next.Logins[registry]
	if asked[registry] || has && !needed {
		return has
	}
	asked[registry] = needed
	old, had := s.last.Logins[registry]
	mayAsk := needed && (!had || e.expired) && e.login != nil && !s.flags.DryRun && s.flags.MayAsk(s.std)
	question := fmt.Sprintf("%s is private. Copy your login for %s into namespace %s?", e.reference, registry, s.target.namespace)
	if had {
		question = fmt.Sprintf("%s refuses the login in namespace %s. Replace it with yours?", registry, s.target.namespace)
	}
	warn := func(class warning.Class, message string) {
		s.findings = append(s.findings, compose.Finding{Severity: compose.Warning, Key: e.reference, Message: class.Textf("%s", message)})
	}
	switch {
	case e.login != nil && s.flags.WithRegistryAuth, mayAsk && s.flags.Confirm(ctx, s.std, question) == nil:
		s.next.Logins[registry] = *e.login
		if needed && isShortLived(*e.login) {
			warn(warning.Unavailable, "this login expires within hours, and other nodes cannot pull then; "+
				"let the image be copied, or give the nodes a credential provider")
		}
	case had:
		s.next.Logins[registry] = old
		if e.expired {
			warn(warning.Unavailable, registry+" refuses the login that the release has; --with-registry-auth replaces it with yours")
		}
	case needed:
		warn(warning.Unavailable, "the nodes need a login for "+registry+"; if they have none, --with-registry-auth copies yours")
	}
	_, has = s.next.Logins[registry]
	return has
}

// isShortLived recognises the tokens of the registries of AWS, Google and Azure.
func isShortLived(login authn.AuthConfig) bool {
	users := []string{"AWS", "oauth2accesstoken", "_dcgcloud_token", "00000000-0000-0000-0000-000000000000"}
	return login.IdentityToken != "" || login.RegistryToken != "" || slices.Contains(users, login.Username)
}
