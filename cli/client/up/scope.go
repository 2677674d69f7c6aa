package up

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// Docker has what `peer compose up` and `peer compose run` do differently than `peer up`.
type Docker struct {
	// KeepOthers leaves deployed services that are not enabled. Only with RemoveOrphans, those that left the file are removed.
	KeepOthers, RemoveOrphans bool
	// Scale replaces the number of replicas, by service.
	Scale map[string]int
	// NoRecreate leaves the deployed services as they are.
	NoRecreate bool
	// NoStart deploys workloads without pods, except for the unchanged ones among Started. Those are the names of objects.
	NoStart bool
	Started []string
	// NoWait returns after the commit and Then. The release is not rolled back.
	NoWait bool
	// Then runs once the release is ready. It starts the services in Exited again, so those need not be ready.
	Then   func(context.Context) error
	Exited []string
	// Repeated are the finished Jobs that Then runs again, unless the release replaces them. Then also starts the services among Stopped that
	// wait for those, so the release leaves them stopped.
	Repeated, Stopped []string

	// oneOff deploys only what the one named service lacks for `peer compose run`.
	oneOff bool
}

// scope limits a deployment to some services. The nil scope is the whole project.
type scope struct {
	compose.Selection
	// others are the services of the files that are not converted for their own sake, by their Compose names.
	others []string
	// head is the latest revision when current was read.
	head    int
	current []compose.Part
	// all are the converted objects before the merge, and untouched the deployed objects that stay.
	all       []compose.Part
	untouched []releaseapi.Ref
	// suffices is set if a one-off command needs nothing that is not deployed.
	suffices bool
}

func (s *scope) converts(name string) bool { return !slices.Contains(s.others, name) }

func (s *scope) needsRelease() bool { return s == nil || !s.suffices }

func (s *scope) isWhole(project *compose.Project) bool {
	return len(s.Kept) == 0 && !slices.ContainsFunc(project.ServiceNames(), func(name string) bool { return !s.converts(name) })
}

// convert leaves out the findings about other services: their objects are not used.
func (s *scope) convert(in compose.Input) *compose.Result {
	result := compose.Convert(in)
	if s == nil {
		return result
	}
	isForeign := func(f compose.Finding) bool {
		if f.Key == compose.IngressKey {
			return !result.HasRoutes(s.Fresh)
		}
		return slices.ContainsFunc(s.others, func(name string) bool { return strings.HasPrefix(f.Key+".", "services."+name+".") })
	}
	result.Findings = slices.DeleteFunc(result.Findings, isForeign)
	result.Losses = slices.DeleteFunc(result.Losses, isForeign)
	return result
}

// limitScope decides which services are deployed and which stay. It returns the project with the deployed services enabled, because a
// service's policies and placement depend on its neighbours.
func (c *Command) limitScope(ctx context.Context, options load.Options, project *compose.Project, d *deployment) (_ *compose.Project, err error) {
	s := &scope{Selection: compose.Selection{Fresh: map[string]bool{}, Kept: map[string]bool{}}}
	if s.head, s.current, err = d.readCurrent(ctx); err != nil {
		return nil, err
	}
	deployed := map[string]bool{}
	for _, part := range s.current {
		if part.Pod != nil {
			deployed[part.Service] = true
		}
	}
	wanted, err := c.wantedServices(project)
	if err != nil {
		return nil, err
	}
	inFiles := map[string]bool{}
	for name := range project.AllServices() {
		label := compose.ServiceName(name)
		inFiles[label] = !slices.Contains(project.Proxies, name)
		switch {
		case c.Docker.oneOff && name == c.Services[0]:
			s.OneOff = label
		case wanted[name] && (!c.Docker.oneOff && !c.Docker.NoRecreate || !deployed[label]):
			s.Fresh[label] = true
		default:
			s.others = append(s.others, name)
		}
		if _, enabled := project.Services[name]; !enabled && deployed[label] {
			options.Enable = append(slices.Clip(options.Enable), name)
		}
	}
	for _, label := range slices.Sorted(maps.Keys(deployed)) {
		if !s.Fresh[label] && (inFiles[label] || !c.Docker.RemoveOrphans) {
			s.Kept[label] = true
		}
		if s.Kept[label] && !inFiles[label] {
			s.Orphans = append(s.Orphans, label)
		}
	}
	d.scope = s
	if len(options.Enable) > len(c.Services) {
		if project, _, err = load.Project(ctx, options); err != nil {
			return nil, err
		}
	}
	return project, c.scale(project, wanted)
}

// wantedServices returns the named services and their dependencies, or else all enabled services.
func (c *Command) wantedServices(project *compose.Project) (map[string]bool, error) {
	wanted := map[string]bool{}
	names := slices.Clone(c.Services)
	if len(names) == 0 {
		names = project.ServiceNames()
	}
	for i := 0; i < len(names); i++ {
		service, enabled := project.Services[names[i]]
		switch {
		case !enabled && i < len(c.Services):
			return nil, fmt.Errorf("service %s is skipped, or replaced by the built-in ingress controller", names[i])
		case !enabled || wanted[names[i]]:
			continue
		}
		wanted[names[i]] = true
		if !c.NoDeps {
			names = slices.AppendSeq(names, maps.Keys(service.DependsOn))
		}
	}
	return wanted, nil
}

func (c *Command) scale(project *compose.Project, wanted map[string]bool) error {
	for name, replicas := range c.Docker.Scale {
		if !wanted[name] {
			return fmt.Errorf("--scale: %w", compose.NoSuchService(name, slices.Collect(maps.Keys(wanted))))
		}
		service := project.Services[name]
		service.SetScale(replicas)
		project.Services[name] = service
	}
	return nil
}

// headRevision returns 0 if there is no release.
func (t *target) headRevision(ctx context.Context) (int, error) {
	head, err := t.releases.Get(ctx, t.release, 0)
	switch {
	case apierrors.IsNotFound(err):
		return 0, nil
	case err != nil:
		return 0, err
	}
	return head.Revision, nil
}

// readCurrent returns the latest revision, and all objects that are deployed.
func (t *target) readCurrent(ctx context.Context) (head int, parts []compose.Part, err error) {
	if head, err = t.headRevision(ctx); head == 0 {
		return 0, nil, err
	}
	current, err := t.releases.Current(ctx, t.release)
	switch {
	case apierrors.IsNotFound(err):
		return head, nil, nil
	case err != nil:
		return 0, nil, err
	}
	for _, object := range current.Manifests {
		part, err := compose.ReadPart(releaseapi.Manifest{Source: "the deployed release", Object: object})
		if err != nil {
			return 0, nil, err
		}
		parts = append(parts, part)
	}
	for _, ref := range current.Objects {
		if ref.Kind != "Job" && !slices.ContainsFunc(parts, func(part compose.Part) bool { return part.Ref == ref }) {
			return 0, nil, fmt.Errorf("%s of release %s cannot be read; you need the permission to get all of its objects", ref, t.release)
		}
	}
	return head, parts, nil
}

// mergeScope replaces the manifests of the whole project by those of the scope and of the services that stay.
func (d *deployment) mergeScope(ctx context.Context, claims []corev1.PersistentVolumeClaim) error {
	s := d.scope
	for _, manifest := range d.manifests {
		part, err := compose.ReadPart(manifest)
		if err != nil {
			return err
		}
		s.all = append(s.all, part)
	}
	current, err := d.withoutSpentJobs(ctx, s.current)
	if err != nil {
		return err
	}
	parts, untouched, err := s.Merge(s.all, current)
	if err != nil {
		return err
	}
	s.untouched = untouched
	if err := s.adjust(parts, current, d.images.flags.Docker); err != nil {
		return err
	}
	s.untouched = append(s.untouched, compose.HoldBack(parts, current, d.images.flags.Docker.Repeated, d.images.flags.Docker.Stopped)...)
	s.suffices = s.OneOff != "" && len(s.Fresh) == 0 && len(current) > 0
	d.manifests = nil
	for _, part := range parts {
		d.manifests = append(d.manifests, part.Manifest)
		exists := slices.ContainsFunc(claims, func(claim corev1.PersistentVolumeClaim) bool { return claim.Name == part.Name })
		s.suffices = s.suffices && (part.Kind != "PersistentVolumeClaim" || exists)
	}
	if len(s.Orphans) > 0 {
		d.findings = append(d.findings, compose.Finding{
			Severity: compose.Warning, Key: "services",
			Message: warning.Cost.Textf("%s left the Compose file, but stays deployed", strings.Join(s.Orphans, ", ")),
			Remedy:  "`peer compose up --remove-orphans` removes it",
		})
	}
	return nil
}

// adjust applies NoStart to the fresh workloads, and Scale to those that NoRecreate keeps.
func (s *scope) adjust(parts, current []compose.Part, flags Docker) (err error) {
	for i := 0; i < len(parts) && err == nil; i++ {
		part := &parts[i]
		same := slices.IndexFunc(current, part.HasSamePods)
		switch {
		case part.Pod == nil:
		case !s.Fresh[part.Service]:
			for name, replicas := range flags.Scale {
				if compose.ServiceName(name) == part.Service && part.Kind == "Deployment" && !flags.NoStart {
					s.untouched = slices.DeleteFunc(s.untouched, func(ref releaseapi.Ref) bool { return ref == part.Ref })
					err = part.Scale(replicas)
				}
			}
		case !flags.NoStart || slices.Contains(s.untouched, part.Ref):
		case same < 0 || !slices.Contains(flags.Started, part.Service):
			err = part.MakeDormant()
		case part.Kind == "Job": // it may be suspended
			*part = current[same]
			s.untouched = append(s.untouched, part.Ref)
		}
	}
	return err
}

// withoutSpentJobs leaves out the Jobs that are gone or have failed. The release would run them again, or fail with them.
func (t *target) withoutSpentJobs(ctx context.Context, parts []compose.Part) (remaining []compose.Part, err error) {
	for _, part := range parts {
		if part.Kind == "Job" {
			job, err := t.api.BatchV1().Jobs(t.namespace).Get(ctx, part.Name, metav1.GetOptions{})
			if apierrors.IsNotFound(err) || err == nil && compose.HasFailed(job) {
				continue
			} else if err != nil {
				return nil, err
			}
		}
		remaining = append(remaining, part)
	}
	return remaining, nil
}

// checkScope refuses a release whose kept services are outdated. It would remove a service that somebody has added since they were read.
func (d *deployment) checkScope(ctx context.Context) error {
	if d.scope == nil {
		return nil
	}
	return d.checkHead(ctx, d.scope.head)
}

func (t *target) checkHead(ctx context.Context, read int) error {
	head, err := t.headRevision(ctx)
	if err == nil && head != read {
		return fmt.Errorf("release %s changed while this revision was prepared, so nothing was changed: run the command again", t.release)
	}
	return err
}

// checkOneOffs refuses to start a service beside a one-off pod that runs the same server on the same volume.
func (d *deployment) checkOneOffs(ctx context.Context) error {
	if d.images == nil || d.missing {
		return nil
	}
	selector := compose.ProjectLabel + "=" + d.release + "," + composepod.OneOffLabel
	pods, err := d.api.CoreV1().Pods(d.namespace).List(ctx, metav1.ListOptions{LabelSelector: selector})
	if apierrors.IsForbidden(err) {
		return nil
	} else if err != nil || len(pods.Items) == 0 {
		return err
	}
	for _, manifest := range d.manifests {
		part, err := compose.ReadPart(manifest)
		if err == nil && part.Kind == "Deployment" && part.Replicas > 0 && (d.scope == nil || d.scope.Fresh[part.Service]) {
			err = compose.CheckOneOffs(pods.Items, part.Service, &part.Pod.Spec)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// awaits reports whether a line of releaseapi.Release.Waiting is about a workload that Then does not start.
func (f Docker) awaits(line string) bool {
	workload, _, _ := strings.Cut(line, ":")
	return !slices.Contains(f.Exited, path.Base(workload))
}

func (f Docker) then(ctx context.Context) error {
	if f.Then == nil {
		return nil
	}
	return f.Then(ctx)
}
