// Package helm installs charts with Helm's library, so `helm list`, `status` and `history` show the releases. It runs in a short-lived process,
// because Helm needs more memory than an idle peer should use.
package helm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"helm.sh/helm/v4/pkg/action"
	"helm.sh/helm/v4/pkg/chart"
	"helm.sh/helm/v4/pkg/chart/loader"
	"helm.sh/helm/v4/pkg/kube"
	"helm.sh/helm/v4/pkg/release"
	"helm.sh/helm/v4/pkg/release/common"
	releasev1 "helm.sh/helm/v4/pkg/release/v1"
	"helm.sh/helm/v4/pkg/storage/driver"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/internal/httpproxy"
	"shoal/peer/apps/autodeploy"
)

const (
	// timeout bounds each step, such as a hook, as Helm's own command does.
	timeout = 5 * time.Minute
	// abandoned is the age at which a release that another client left pending counts as interrupted.
	abandoned = 2 * timeout
	// history is the number of revisions to keep, as with Helm's own command.
	history = 10
)

// Run executes a job with the given kubeconfig, and returns the new revision. It waits for hooks, but not for other objects to become ready.
func Run(ctx context.Context, kubeconfig string, job autodeploy.ChartJob) (revision int, err error) {
	overrides := &clientcmd.ConfigOverrides{}
	overrides.Context.Namespace = job.Namespace
	config := action.NewConfiguration()
	to := getter{clientcmd.NewNonInteractiveDeferredLoadingClientConfig(&clientcmd.ClientConfigLoadingRules{ExplicitPath: kubeconfig}, overrides)}
	if err := config.Init(to, job.Namespace, ""); err != nil {
		return 0, err
	}
	config.Releases.MaxHistory = history // also limits failed installs
	api, err := config.KubernetesClientSet()
	if err != nil {
		return 0, err
	}
	config.KubeClient = sparing{Client: config.KubeClient.(*kube.Client), ctx: ctx, api: api}
	if job.Remove {
		remove := action.NewUninstall(config)
		remove.IgnoreNotFound = true
		remove.Timeout = timeout
		remove.WaitStrategy = kube.HookOnlyStrategy
		remove.DeletionPropagation = "background"
		_, err := remove.Run(job.Release)
		return 0, err
	}
	values, err := valuesOf(job)
	if err != nil {
		return 0, err
	}
	chart, err := chartOf(job)
	if err != nil {
		return 0, err
	}
	made, err := install(ctx, config, job, chart, values)
	if err != nil {
		return 0, err
	}
	if v1, ok := made.(*releasev1.Release); ok {
		return v1.Version, nil
	}
	return 0, fmt.Errorf("the release is of an unknown kind, %T", made)
}

// load reads a chart, with the same checks as Helm's own command.
func load(path string) (chart.Charter, error) {
	loaded, err := loader.Load(path)
	if err != nil {
		return nil, fmt.Errorf("the chart is not readable: %w", err)
	}
	chart, err := chart.NewAccessor(loaded)
	if err != nil {
		return nil, err
	}
	if chart.IsLibraryChart() {
		return nil, errors.New("library charts are not installable")
	}
	if err := action.CheckDependencies(loaded, chart.MetaDependencies()); err != nil {
		return nil, fmt.Errorf("%w (`helm dependency build` puts them there)", err)
	}
	return loaded, nil
}

// install installs or upgrades a release. A failed release that was never deployed is installed again, so that its install hooks run.
func install(ctx context.Context, config *action.Configuration, job autodeploy.ChartJob, chart chart.Charter, values map[string]any) (release.Releaser, error) {
	last, err := lastRelease(config, job)
	if err != nil {
		return nil, err
	}
	labels := map[string]string{autodeploy.NodeLabel: job.Node, autodeploy.SecretsLabel: job.SecretsDigest}
	timeout := cmp.Or(job.Timeout, timeout)
	_, err = config.Releases.Deployed(job.Release)
	never := errors.Is(err, driver.ErrNoDeployedReleases) || errors.Is(err, driver.ErrReleaseNotFound)
	if last == nil || last.Info.Status == common.StatusUninstalled || last.Info.Status == common.StatusFailed && never {
		first := action.NewInstall(config)
		first.ReleaseName = job.Release
		first.Namespace = job.Namespace
		first.CreateNamespace = true
		first.Replace = last != nil
		first.Labels = labels
		first.Timeout = timeout
		first.WaitStrategy = kube.HookOnlyStrategy
		first.ForceConflicts = true
		first.TakeOwnership = job.TakeOwnership
		return first.RunWithContext(ctx, chart, values)
	}
	upgrade := action.NewUpgrade(config)
	upgrade.Namespace = job.Namespace
	upgrade.MaxHistory = history
	upgrade.ResetValues = true
	upgrade.Labels = labels
	upgrade.Timeout = timeout
	upgrade.WaitStrategy = kube.HookOnlyStrategy
	upgrade.ServerSideApply = "true"
	upgrade.ForceConflicts = true
	upgrade.TakeOwnership = job.TakeOwnership
	return upgrade.RunWithContext(ctx, job.Release, chart, values)
}

// lastRelease returns the newest revision, or nil if there is none. A revision that a dead process left pending is marked as failed, because
// it would block all later operations. A node runs one job at a time, so a pending revision from this node is always such a leftover.
func lastRelease(config *action.Configuration, job autodeploy.ChartJob) (*releasev1.Release, error) {
	found, err := config.Releases.Last(job.Release)
	if errors.Is(err, driver.ErrReleaseNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	last, ok := found.(*releasev1.Release)
	if !ok {
		return nil, fmt.Errorf("the release was created by an unsupported version of Helm (%T)", found)
	}
	if last.Info.Status.IsPending() && (last.Labels[autodeploy.NodeLabel] == job.Node || time.Since(last.Info.LastDeployed) > abandoned) {
		last.Info.Status, last.Info.Description = common.StatusFailed, "Interrupted"
		return last, config.Releases.Update(last)
	}
	return last, nil
}

// getter provides Helm's clients. Unlike kubectl's getter, it caches nothing on disk.
type getter struct{ config clientcmd.ClientConfig }

// ToRawKubeConfigLoader implements genericclioptions.RESTClientGetter.
func (g getter) ToRawKubeConfigLoader() clientcmd.ClientConfig { return g.config }

// ToRESTConfig implements genericclioptions.RESTClientGetter.
func (g getter) ToRESTConfig() (*rest.Config, error) {
	config, err := g.config.ClientConfig()
	if err == nil {
		config.QPS, config.Burst = 50, 100
		config.Proxy = httpproxy.Direct
	}
	return config, err
}

// ToDiscoveryClient implements genericclioptions.RESTClientGetter.
func (g getter) ToDiscoveryClient() (discovery.CachedDiscoveryInterface, error) {
	config, err := g.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	client, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return nil, err
	}
	return memory.NewMemCacheClient(client), nil
}

// ToRESTMapper implements genericclioptions.RESTClientGetter.
func (g getter) ToRESTMapper() (meta.RESTMapper, error) {
	client, err := g.ToDiscoveryClient()
	if err != nil {
		return nil, err
	}
	return restmapper.NewShortcutExpander(restmapper.NewDeferredDiscoveryRESTMapper(client), client, func(warning string) { fmt.Fprintln(os.Stderr, warning) }), nil
}
