package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"sigs.k8s.io/yaml"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
	"shoal/peer/wire/releaseapi"
)

// requestTimeout ends a request whose connection was lost without a reset.
const requestTimeout = 30 * time.Second

// Command is `peer up`.
type Command struct {
	Project
	Services         []string      `arg:"" optional:"" name:"service" help:"Deploy only these services and their dependencies. The others stay."`
	NoDeps           bool          `help:"Do not deploy the dependencies of the named services."`
	Profile          []string      `placeholder:"NAME" help:"Also deploy the services of a Compose profile."`
	Skip             []string      `placeholder:"SERVICE" help:"Leave a Compose service out of the release."`
	Pull             bool          `help:"Update images, and the base images of builds, to what their tags name now."`
	Detach           bool          `short:"d" help:"Accepted as in Compose. The command always returns when the services are ready."`
	Build            bool          `help:"Accepted as in Compose. Images are always built, unless --no-build is set."`
	NoBuild          bool          `help:"Use the images that the current release built."`
	ImagesFrom       load.Stage    `placeholder:"STAGE" help:"Build nothing, and deploy the images that a stage runs."`
	FromContext      *string       `placeholder:"NAME" help:"Take the images from the cluster of this context."`
	Builder          string        `placeholder:"NAME" help:"Build with docker, podman or buildah. Default: the first that works."`
	WithRegistryAuth bool          `help:"Copy this machine's logins for the images' registries into the namespace."`
	CopyImages       string        `enum:"auto,all,none" default:"auto" help:"Images to keep in the cluster: all, none, or auto (not Docker Hub's)."`
	CopyData         string        `enum:"ask,all,none" default:"ask" help:"Copy Docker's volumes and large directories into new claims."`
	InsecureRegistry []string      `placeholder:"HOST" help:"Reach this registry over plain HTTP, or without checking its certificate."`
	NoRollback       bool          `help:"Leave a failed release in place."`
	NoRollbackFor    []string      `placeholder:"SERVICE" help:"Leave a service or workload as it is if the rest is rolled back."`
	Timeout          time.Duration `default:"10m" help:"How long the workloads have to become ready."`
	TTL              *string       `name:"ttl" placeholder:"DURATION" help:"With --preview: delete the preview after this time. Default: 3d."`
	Output           string        `short:"o" placeholder:"FORMAT" help:"json: report the result. yaml: only print the manifests, with Secrets."`
	Docker           Docker        `kong:"-"`
}

// Help returns the details of the help.
func (*Command) Help() string {
	return "Builds the images, shows the plan, pushes, commits all objects in one transaction, and waits until they are ready. If a workload " +
		"fails, the cluster rolls the whole release back, and the command exits with 1. Without -f, uses the Compose file of the current " +
		"directory.\n\n" +
		"\tpeer up\n\tpeer up web\n\tpeer up --yes --skip traefik -o json\n\tpeer up --preview pr-42 --ttl 7d\n\tpeer up -f manifests/ -n shop"
}

// deployment is a release that is ready to be planned.
type deployment struct {
	*target
	manifests []releaseapi.Manifest
	// findings, losses and images are set for a Compose project.
	findings, losses []compose.Finding
	mirrored         []string // compose.Result.Mirrored
	images           *imageSet
	// variables are those of a Compose project, and inputs, which may be nil, those of its last deployment.
	variables *load.Variables
	inputs    *inputs
	// unrecorded is why the inputs of this deployment were not saved.
	unrecorded error
	// targets are compose.Result.Targets.
	targets map[string]variables.Target
	// moves are the new claims that may have data on this machine, and moveIn copies that of which the user has approved.
	// missed are the claims that exist already, and so get no copy.
	moves, missed []compose.Move
	moveIn        *moveIn
	// storage is nil until it has been read.
	storage *releaseapi.Storage
	// unclaimed is compose.Result.Unclaimed.
	unclaimed map[string][]compose.Finding
	// unserved are the URLs, as HOSTNAME/PATH, that a warning concerns.
	unserved []string
	// deployed is set if the project has workloads in the cluster.
	deployed bool
	// scope is set if only some services are deployed.
	scope *scope
	// migrates is set if claims change their class before the release.
	migrates bool
	// refusesOlderCommit is x-shoal.refuse_older_commit.
	refusesOlderCommit bool
	// expires is set for a preview, and newPreview if this command has created the preview.
	expires    time.Time
	newPreview *previews
	// served are the workloads that had no fault before the revision restarted them.
	served []releaseapi.Ref
	// plan, revision and ports are the outcome so far.
	plan     *releaseapi.Result
	revision *releaseapi.Release
	ports    []publishedPort
}

// Values of --output.
const (
	outputYAML = "yaml"
	outputJSON = "json"
)

// Run deploys the project.
func (c *Command) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	switch {
	case c.Output != "" && c.Output != outputYAML && c.Output != outputJSON:
		return fmt.Errorf("--output %s: the formats are json and yaml", c.Output)
	case c.Build && c.NoBuild:
		return errors.New("--build and --no-build contradict each other")
	case c.Timeout < time.Second:
		return fmt.Errorf("--timeout %s: use 1s or more", c.Timeout)
	case c.Output == outputYAML && len(c.Services) > 0:
		return errors.New("--output yaml prints the whole project: name no service")
	}
	if err := c.checkPromotionFlags(); err != nil {
		return err
	}
	if _, err := c.checkPreviewFlags(); err != nil {
		return err
	}
	out := std.Out
	if c.Output == outputJSON {
		std.Out = std.Err
	}
	d, err := c.execute(ctx, source, std)
	if c.Output == outputJSON {
		err = errors.Join(err, stdio.PrintJSON(out, d.summarize(err)))
	}
	return err
}

// execute returns the deployment, as far as it got, also with an error.
func (c *Command) execute(ctx context.Context, source *connect.Source, std stdio.Streams) (d *deployment, err error) {
	d = &deployment{}
	options, err := c.composeOptions()
	if err != nil {
		return d, err
	}
	defer func(d *deployment) {
		if err != nil && d.migrates && !c.DryRun {
			err = migratedError{err}
		}
		err = d.variables.RedactError(errors.Join(err, d.images.close()))
	}(d)
	if options != nil {
		options.Profiles = c.Profile
		options.Skip = c.Skip
		options.Enable = c.Services
		if exists, err := c.openPreview(ctx, source, std, *options, d); !exists {
			return d, err
		}
		defer func(d *deployment) {
			if err != nil && d.newPreview != nil {
				d.newPreview.abandon(ctx, std.Err, d.expires)
			}
		}(d)
		err = c.prepareCompose(ctx, source, std, *options, d)
	} else {
		err = c.prepareManifests(ctx, source, std, d)
	}
	switch {
	case err != nil:
		return d, err
	case c.Output == outputYAML:
		printFindings(std.Err, d.findings)
		return d, printManifests(std.Out, d.manifests)
	case !d.scope.needsRelease() && c.DryRun:
	case !d.scope.needsRelease():
		if err = d.images.push(ctx, std.Out); err == nil {
			d.images.keepPins(ctx, false)
		}
	default:
		err = c.deploy(ctx, std, d)
	}
	if failed, is := errors.AsType[copyError](err); is { // for example for a quota, or without the permission to push
		warning.Unavailable.Printf(std.Err, "%s", stdio.Plain(failed.Error()+"; continuing as with --copy-images=none"))
		again := *c
		again.CopyImages = copyNone
		return again.execute(ctx, source, std)
	}
	return d, cmp.Or(err, d.checkSaved())
}

func (c *Command) prepareManifests(ctx context.Context, source *connect.Source, std stdio.Streams, d *deployment) error {
	if len(c.Services)+len(c.Profile)+len(c.Skip)+len(c.EnvFile) > 0 || c.Pull || c.WithRegistryAuth || c.NoDeps {
		return errors.New("service names, --no-deps, --profile, --skip, --env-file, --pull and --with-registry-auth apply only to Compose files")
	}
	if c.promotes() {
		return errors.New("--images-from and --from-context apply only to Compose files")
	}
	c.DryRun = c.DryRun || c.Output == outputYAML
	set, name, err := c.readManifests(std)
	if err != nil {
		return err
	}
	d.manifests = set.Manifests
	if c.Output == outputYAML {
		return nil
	}
	if d.target, err = c.connectTo(ctx, source, load.Named(name, ""), set.Namespace); err != nil {
		return err
	}
	if info, err := os.Stat(c.File[0]); err == nil && info.IsDir() {
		d.recordCommit(ctx, std, c.File[0])
	} else if err == nil && info.Mode().IsRegular() {
		d.recordCommit(ctx, std, filepath.Dir(c.File[0]))
	}
	return nil
}

func (c *Command) timeoutSeconds() int32 { return int32(min(c.Timeout.Seconds(), math.MaxInt32-1)) }

func (c *Command) deploy(ctx context.Context, std stdio.Streams, d *deployment) error {
	if err := d.addSources(ctx); err != nil {
		return err
	}
	request := releaseapi.Request{Manifests: d.manifests, NoRollback: c.NoRollback || c.Docker.NoWait, TimeoutSeconds: int(c.timeoutSeconds())}
	if d.scope != nil {
		request.Untouched = d.scope.untouched
	}
	var err error
	if request.NoRollbackFor, err = workloadsNamed(d.manifests, c.NoRollbackFor); err != nil {
		return err
	}
	d.releases.JobTimeout = c.Timeout
	d.releases.Redact = d.variables.Redact
	plan, err := c.planWhenRecovered(ctx, std.Out, d, request)
	if err == nil {
		err = cmp.Or(d.images.checkState(ctx), d.checkStored(ctx), d.checkScope(ctx), d.checkOneOffs(ctx))
	}
	if err != nil {
		return err
	}
	d.plan = plan
	d.revision = plan.Release
	release := plan.Release
	if plan.UpToDate {
		if d.migrates {
			fmt.Fprintf(std.Out, "Apart from the migrations, nothing changes in %s.\n", d.target)
		} else {
			fmt.Fprintf(std.Out, "No changes to %s.\n", d.target)
		}
		releases.PrintNewWarnings(std.Out, &releaseapi.Result{}, plan)
		printFindings(std.Out, slices.DeleteFunc(d.findings, func(f compose.Finding) bool { return f.Severity == compose.Note }))
	} else {
		fmt.Fprintf(std.Out, "Plan for %s:\n", d.target)
		releases.PrintPlan(std.Out, plan)
		printFindings(std.Out, d.findings)
		if err := c.checkCommit(ctx, std, d); err != nil {
			return err
		}
	}
	if err := d.checkClasses(ctx, std.Out, !c.Docker.NoWait); err != nil {
		return err
	}
	if err := c.consentToLosses(ctx, std, d.lossesOf(plan)); err != nil {
		return err
	}
	if err := c.offerMoves(ctx, std, d); err != nil {
		return err
	}
	if err := c.consentToEmptyClaims(ctx, std, d, plan); err != nil {
		return err
	}
	switch {
	case c.DryRun:
		return nil
	case !plan.UpToDate:
		d.noteServing(ctx)
		release, err = c.commit(ctx, std, d, request, plan)
	default:
		// This restores images that the registry has lost.
		if err = d.images.push(ctx, std.Out); err == nil && c.isUnready(plan) {
			err = fmt.Errorf("revision %d is not ready any more; `peer why -n %s WORKLOAD` finds the cause", release.Revision, d.namespace)
		}
	}
	if err != nil {
		return err
	}
	return c.await(ctx, std, d, release)
}

// await follows a revision to its end, and reports the result.
func (c *Command) await(ctx context.Context, std stdio.Streams, d *deployment, release *releaseapi.Release) error {
	d.recordInputs(ctx, std.Err, c.Docker.NoWait)
	if c.Docker.NoWait {
		d.revision = release
		d.images.keepPins(ctx, true)
		fmt.Fprintf(std.Out, "Not waiting for revision %d to be ready; `peer releases -n %s` shows the result.\n", release.Revision, d.namespace)
		return c.Docker.then(ctx)
	}
	release, err := d.wait(ctx, std.Out, release)
	d.revision = release
	if err != nil {
		return withHint(err, d.images != nil)
	}
	d.images.keepPins(ctx, true)
	d.recordInputs(ctx, std.Err, true)
	if err := c.Docker.then(ctx); err != nil {
		return err
	}
	if d.plan.UpToDate && d.plan.Release.State == releaseapi.Good {
		release.Message = "" // what was down at that time has recovered, or the command has failed above
	}
	conflicts := d.reportServices(ctx, std.Out)
	d.reportPins(ctx, std.Out)
	d.reportConflicts(ctx, std.Out, release)
	d.reportFaults(ctx, std.Out, release)
	if err := d.reportAddresses(ctx, std.Out, release); err != nil {
		return err
	}
	if err := errors.Join(d.checkData(ctx, std.Out, release.Revision), c.checkFileConflicts(std.Out, release.Revision, conflicts)); err != nil {
		return err
	}
	releases.PrintGood(std.Out, release)
	if stdio.IsTerminal(std.Out) {
		d.printURLs(std.Out)
	}
	return nil
}

// lossesOf adds the losses that depend on whether the plan replaces a service's pods.
func (d *deployment) lossesOf(plan *releaseapi.Result) []compose.Finding {
	losses := slices.Clone(d.losses)
	for _, change := range plan.Changes {
		if change.Kind == "Deployment" && change.Restarts {
			losses = append(losses, d.unclaimed[change.Name]...)
		}
	}
	return losses
}

func (c *Command) consentToLosses(ctx context.Context, std stdio.Streams, losses []compose.Finding) error {
	if len(losses) == 0 {
		return nil
	}
	var reasons, remedies []string
	for _, loss := range losses {
		reasons = append(reasons, loss.Key+": "+loss.Message)
		remedies = append(remedies, loss.Remedy)
	}
	return c.consent(ctx, std, riskEmptyVolume, strings.Join(reasons, ". "), strings.Join(slices.Compact(remedies), "; "))
}

// commit writes nothing to the cluster, not even an image, before the user has confirmed.
func (c *Command) commit(ctx context.Context, std stdio.Streams, d *deployment, request releaseapi.Request,
	plan *releaseapi.Result) (*releaseapi.Release, error) {
	err := c.Confirm(ctx, std, "Deploy?")
	if err == nil && d.missing {
		// The registry needs the namespace. Admission does too, so the objects are checked again before the push.
		if err = d.createNamespace(ctx); err == nil {
			_, err = d.releases.Plan(ctx, d.release, request)
		}
	}
	if err == nil {
		err = d.images.push(ctx, std.Out)
	}
	if err == nil {
		err = d.moveIn.run(ctx, std)
	}
	if err != nil {
		return nil, err
	}
	d.releases.Out = std.Out
	committed, err := d.releases.Commit(ctx, d.release, request, plan)
	if err != nil {
		return nil, err
	}
	releases.PrintNewWarnings(std.Out, plan, committed)
	if committed.UpToDate {
		return committed.Release, nil
	}
	fmt.Fprintf(std.Out, "Committed revision %d; the cluster continues if this command is interrupted.\n", committed.Release.Revision)
	return committed.Release, nil
}

// withHint adds what to change in a Compose file, for failures that come from a difference to Docker.
func withHint(err error, isCompose bool) error {
	failed, isFailure := errors.AsType[*releases.FailedError](err)
	if !isFailure || !isCompose || failed.Release.Failure == nil {
		return err
	}
	failure := failed.Release.Failure
	switch text := strings.ToLower(failure.Message + strings.Join(failure.Log, "\n")); {
	case failure.Advice == "" && failure.Workload.Kind == "Deployment" && strings.Contains(failure.Message, "with code 0 "):
		return fmt.Errorf("%w\nhint: service %s exits without an error; if it is meant to run once, give it `x-shoal: {job: true}`",
			err, failure.Workload.Name)
	case strings.Contains(text, "read-only file system"):
		return fmt.Errorf("%w\nhint: a mount with :ro, a secret and a config are read-only, and so is the container with read_only", err)
	}
	return err
}

func printManifests(out io.Writer, manifests []releaseapi.Manifest) error {
	for _, manifest := range manifests {
		text, err := yaml.JSONToYAML(manifest.Object)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(out, "---\n# %s\n%s", stdio.Plain(manifest.Source), text); err != nil {
			return err
		}
	}
	return nil
}
