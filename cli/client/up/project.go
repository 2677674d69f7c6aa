// Package up has the commands `peer up` and `peer down`, which deploy and remove a Compose project or a directory of manifests as one release.
package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/manifests"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
)

// projectAnnotation marks a namespace that `peer up` created, with the name of its project.
const projectAnnotation = "shoal.io/project"

// Project has the flags that select a project and its cluster.
type Project struct {
	File        []string    `short:"f" sep:"none" placeholder:"PATH" help:"A Compose file, or a file or directory of manifests. Repeatable."`
	ProjectName string      `short:"p" placeholder:"NAME" help:"The name of the release. Default: from the Compose file, or the directory."`
	Namespace   string      `short:"n" placeholder:"NAME" help:"The namespace, which may already exist. Default: the project's name."`
	Stage       load.Stage  `placeholder:"NAME" help:"A copy of the project, with compose.NAME.yaml and variables of its own."`
	Preview     PreviewFlag `placeholder:"NAME" help:"A temporary copy of the project, with its own URLs and empty volumes."`
	EnvFile     []string    `sep:"none" placeholder:"FILE" help:"Variables for the Compose file, instead of .env. Repeatable."`
	Allow       []string    `enum:"${risks}" placeholder:"RISK" help:"Accept a risk that --yes does not: ${enum}."`
	stdio.Consent
	connect.Flags
	// Directory is Docker's --project-directory.
	Directory string `kong:"-"`
}

// composeOptions returns how to load the project, or nil if the files are manifests.
func (p *Project) composeOptions() (*load.Options, error) {
	options := &load.Options{Files: p.File, Name: p.ProjectName, Stage: p.Stage, EnvFiles: p.EnvFile, WorkingDir: p.Directory, Environ: os.Environ()}
	if len(p.File) == 1 && load.HasFile(p.File[0]) {
		options.Files, options.Dir = nil, p.File[0]
		return options, nil
	}
	count := 0
	for _, file := range p.File {
		info, err := os.Stat(file)
		switch {
		case file == manifests.Stdin:
			count++
		case err != nil:
			return nil, err
		case !info.Mode().IsRegular() || manifests.IsManifest(file): // a pipe can be read only once
			count++
		}
	}
	switch count {
	case 0:
		return options, nil
	case len(p.File):
		if p.Stage != "" {
			return nil, errors.New("--stage and --preview apply only to Compose files: deploy a copy of manifests with -p")
		}
		return nil, nil
	}
	return nil, errors.New("-f names both Compose files and manifests: deploy them as two projects, with -n for the same namespace")
}

// readManifests returns the manifests and the name of their project.
func (p *Project) readManifests(std stdio.Streams) (*manifests.Set, string, error) {
	name := p.ProjectName
	if info, err := os.Stat(p.File[0]); name == "" && (err != nil || !info.IsDir() && !info.Mode().IsRegular()) {
		return nil, "", errors.New("manifests from a pipe need --project-name")
	}
	if slices.Contains(p.File, manifests.Stdin) && !p.Yes && !p.DryRun {
		return nil, "", errors.New("manifests from the standard input need --yes or --dry-run")
	}
	set, err := manifests.Read(p.File, std.In)
	if err == nil && name == "" {
		name, err = manifests.ProjectName(p.File[0])
	}
	return set, name, err
}

// target is a release in a cluster.
type target struct {
	cluster  *connect.Cluster
	api      kubernetes.Interface
	releases *releases.Client
	// project is the name as the user wrote it; release and namespace are DNS labels.
	project, release, namespace string
	// missing is set while the namespace does not exist.
	missing bool
	// variablesHidden is set if the user may not read the stored variables.
	variablesHidden bool
	// lacksRoutes is set if the survey has no rules of Ingresses yet; see addRoutes.
	lacksRoutes bool
	// checkout is set by recordCommit.
	checkout workTree
	// namesake is set by checkOrigin, and may stay nil.
	namesake *namesake
	// id is what selected the release, and clusterName is Location.Cluster.
	id          load.Identity
	clusterName string
	// stored are the variables of `peer env`, if the command loads Compose files.
	stored map[string]string
	// preview is nil unless the release is one.
	preview *compose.Preview
}

// connectTo refuses a namespace that happens to have the project's name but belongs to something else. namespace, if set, was chosen by the user.
func (p *Project) connectTo(ctx context.Context, source *connect.Source, id load.Identity, namespace string) (*target, error) {
	project := id.Name
	namespace = cmp.Or(p.Namespace, namespace)
	t := &target{id: id, project: project, release: compose.Name(project), namespace: cmp.Or(namespace, compose.Name(project))}
	if problems := validation.IsDNS1123Label(t.namespace); len(problems) > 0 {
		return nil, fmt.Errorf("namespace %q: %s", t.namespace, problems[0])
	}
	var err error
	if t.cluster, err = p.Connect(source); err != nil {
		return nil, err
	}
	config := rest.CopyConfig(t.cluster.Config)
	config.QPS, config.Timeout = -1, requestTimeout
	if t.api, err = kubernetes.NewForConfig(config); err != nil {
		return nil, err
	}
	if t.releases, err = releases.New(t.cluster.Config, t.namespace); err != nil {
		return nil, err
	}
	t.releases.InterruptJobs = slices.Contains(p.Allow, riskInterruptJob)
	location, err := p.locate(ctx, t.cluster, id, namespace, source.Warn)
	if err != nil {
		return nil, err
	}
	t.clusterName = location.Cluster
	t.preview = location.preview
	existing, err := t.api.CoreV1().Namespaces().Get(ctx, t.namespace, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		t.missing = true
	case apierrors.IsForbidden(err) && namespace == "" && id.Stage != "":
		return nil, fmt.Errorf("%w; an administrator grants access to the stage with `peer access add NAME -n %s`", err, t.namespace)
	case apierrors.IsForbidden(err) && namespace == "":
		return nil, fmt.Errorf("%w; name a namespace that you may use with -n, or ask an administrator for `peer access add`", err)
	case apierrors.IsForbidden(err):
	case err != nil:
		return nil, err
	case existing.DeletionTimestamp != nil:
		return nil, fmt.Errorf("namespace %s is being deleted: wait until it is gone", t.namespace)
	case namespace == "" && existing.Annotations[projectAnnotation] != project && !t.mayUse(ctx, existing):
		return nil, fmt.Errorf("namespace %s exists, and project %s did not create it: use it anyway with -n %[1]s, or choose another name with -p",
			t.namespace, project)
	}
	return t, nil
}

// mayUse reports whether a namespace that no project created has this release already, or has no workloads. What cannot be read counts as used.
func (t *target) mayUse(ctx context.Context, namespace *corev1.Namespace) bool {
	if namespace.Annotations[projectAnnotation] != "" {
		return false
	}
	if _, err := t.releases.Get(ctx, t.release, 0); err == nil {
		return true
	}
	if t.namespace == metav1.NamespaceDefault || strings.HasPrefix(t.namespace, "kube-") {
		return false
	}
	empty := func(list runtime.Object, err error) bool { return err == nil && apimeta.LenList(list) == 0 }
	apps, batch, one := t.api.AppsV1(), t.api.BatchV1(), metav1.ListOptions{Limit: 1}
	return empty(t.api.CoreV1().Pods(t.namespace).List(ctx, one)) && empty(apps.Deployments(t.namespace).List(ctx, one)) &&
		empty(apps.StatefulSets(t.namespace).List(ctx, one)) && empty(apps.DaemonSets(t.namespace).List(ctx, one)) &&
		empty(batch.Jobs(t.namespace).List(ctx, one)) && empty(batch.CronJobs(t.namespace).List(ctx, one))
}

func (t *target) createNamespace(ctx context.Context) error {
	meta := metav1.ObjectMeta{Name: t.namespace, Annotations: map[string]string{projectAnnotation: t.project}}
	_, err := t.api.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: meta}, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("somebody else created namespace %s since the plan was made, so nothing was changed: run the command again", t.namespace)
	}
	t.missing = err != nil
	return err
}

func (t *target) String() string {
	return stdio.Plain(fmt.Sprintf("release %s in namespace %s of cluster %s (%s)", t.release, t.namespace, t.clusterName, t.cluster.Host))
}
