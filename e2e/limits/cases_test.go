package limits

import (
	"fmt"
	"maps"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/cronjobs"
	"shoal/internal/rules/delivery"
	"shoal/internal/rules/evacuation"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/hostdata"
	"shoal/internal/rules/imagename"
	"shoal/internal/rules/networks"
	"shoal/internal/rules/probing"
	"shoal/internal/rules/reload"
	"shoal/internal/rules/rollout"
	"shoal/mesh/cni"
	"shoal/mesh/services"
	"shoal/peer/network/gateway/compile"
	"shoal/peer/network/gateway/nginx"
	"shoal/peer/network/gateway/traefik"
	"shoal/peer/registry/retention"
	"shoal/peer/wire/releaseapi"
	"shoal/placement"
	"shoal/placement/endpoints"
	"shoal/placement/workload"
)

// A parserCase runs the code that parses some annotations.
type parserCase struct {
	// places are those that parsedAnnotations reports for this code.
	places []string
	keys   []string
	parse  func(annotations map[string]string)
}

func parserCases(t *testing.T) []parserCase {
	const reloader = "reloader.stakater.com/"
	return []parserCase{
		{
			places: []string{"internal/rules/annotations key", "internal/rules/annotations AllPorts", "internal/rules/rollout OnFailure"},
			keys: []string{
				annotations.After, annotations.AllPorts, annotations.Names, annotations.Seed, annotations.Tmpfs, annotations.User, rollout.OnFailure,
			},
			parse: checkWorkloadAndService,
		},
		{
			places: []string{"internal/rules/annotations Sync", "internal/rules/annotations OnExit", "internal/rules/annotations ReadyPort"},
			keys:   []string{annotations.Sync, annotations.OnExit, annotations.ReadyPort},
			parse:  checkWorkloadAndService,
		},
		{
			places: []string{
				"internal/rules/delivery StepsAnnotation", "internal/rules/delivery WritersAnnotation", "internal/rules/delivery LedgerAnnotation",
				"peer/apps/release delivery.LedgerAnnotation",
			},
			keys: []string{delivery.StepsAnnotation, delivery.WritersAnnotation, delivery.LedgerAnnotation},
			parse: func(all map[string]string) {
				_, _ = delivery.ReadSteps(all)
				_, _ = delivery.ReadWriters(all)
				delivery.ReadLedger(all)
			},
		},
		{
			places: []string{"placement/pool name"},
			keys:   []string{"metallb.io/loadBalancerIPs", "lbipam.cilium.io/sharing-cross-namespace"},
			parse: func(all map[string]string) {
				svc := service(maps.Clone(all))
				svc.Annotations["lbipam.cilium.io/sharing-key"] = "dns"
				endpoints.Surplus(svc)
				endpoints.ClaimsOf(svc)
			},
		},
		{
			places: []string{"internal/rules/annotations StopSignal"},
			keys:   []string{annotations.StopSignal, annotations.Ulimits},
			parse:  func(all map[string]string) { report(annotations.CheckProcess(deployment(all))) },
		},
		{
			places: []string{"internal/rules/networks Annotation", "internal/rules/networks SinceAnnotation"},
			keys:   []string{networks.Annotation, networks.SinceAnnotation, annotations.HostGateway},
			parse: func(all map[string]string) {
				report(annotations.CheckDNS(deployment(all)))
				networks.ResolveAmong("shop", []*corev1.Service{service(all)})
			},
		},
		{
			places: []string{"internal/rules/annotations Backup"},
			keys:   []string{annotations.Backup},
			parse:  func(all map[string]string) { _, _ = annotations.ParseBackup(all) },
		},
		{
			places: []string{
				"internal/rules/reload exclude", "internal/rules/reload key", "internal/rules/reload pausePeriod",
				`internal/rules/reload kind + "." + named`,
				"peer/leader/reloader reload.NoteAnnotation",
			},
			keys: []string{
				reloader + "auto", reloader + "search", "secret." + reloader + "auto", "secret." + reloader + "reload",
				"configmap." + reloader + "reload", "secrets.exclude." + reloader + "reload",
				"deployment." + reloader + "pause-period", reload.NoteAnnotation,
			},
			parse: planReload,
		},
		{
			places: []string{
				"peer/network/gateway/compile classAnnotation", "peer/network/gateway/compile loginAnnotation",
				"peer/network/gateway/compile sharedWithAnnotation",
			},
			keys:  []string{"kubernetes.io/ingress.class", "shoal.io/login", "shoal.io/shared-with", "shoal.io/access-log", "shoal.io/compress"},
			parse: compileIngress,
		},
		{
			places: []string{"peer/wire/releaseapi SharedWithAnnotation"},
			keys:   []string{releaseapi.SharedWithAnnotation},
			parse: func(all map[string]string) {
				releaseapi.ReservesHosts(&networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Annotations: all}}, "shop")
			},
		},
		{
			keys: prefixed(nginx.Prefix, wordsOf(t, "peer/network/gateway/nginx", `"([a-z]+(?:-[a-z]+)+|affinity|canary|satisfy)"`),
				nginxComposed...),
			parse: compileIngress,
		},
		{
			places: []string{"peer/network/gateway/traefik key"},
			keys:   prefixed(traefik.Prefix, wordsOf(t, "peer/network/gateway/traefik", `"((?:router|service)\.[a-z.]+)"`), "service.sticky.cookie"),
			parse:  compileIngress,
		},
		{
			places: []string{"peer/registry/catalog releaseapi.ImagesAnnotation"},
			keys:   []string{releaseapi.ImagesAnnotation},
			parse:  func(all map[string]string) { retention.References(all[releaseapi.ImagesAnnotation], imagename.Host) },
		},
		{
			places: []string{`mesh/cni "kubernetes.io/" + direction + "-bandwidth"`},
			keys:   []string{"kubernetes.io/ingress-bandwidth"},
			parse:  func(all map[string]string) { cni.Bandwidth(all["kubernetes.io/ingress-bandwidth"]) },
		},
		{
			places: []string{"placement/workload revisionAnnotation", "placement/workload revisionHistoryAnnotation"},
			keys:   []string{"deployment.kubernetes.io/revision", "deployment.kubernetes.io/revision-history", rollout.OnFailure},
			parse:  planDeployment,
		},
		{
			places: []string{"internal/rules/cronjobs annotation", "peer/api cronjobs.ChangedAnnotation"},
			keys:   []string{cronjobs.ChangedAnnotation, cronjobs.InterruptedAnnotation},
			parse: func(all map[string]string) {
				cronJob := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Annotations: all}}
				cronjobs.Changed(cronJob)
				cronjobs.New(cronJob).Interrupted()
			},
		},
		{
			places: []string{"internal/rules/composepod InheritedAnnotation"},
			keys:   []string{composepod.InheritedAnnotation},
			parse:  func(all map[string]string) { composepod.Inherited(all) },
		},
		{
			places: []string{"internal/rules/exits Tombstone"},
			keys:   []string{exits.Tombstone},
			parse: func(all map[string]string) {
				gates := []corev1.PodSchedulingGate{{Name: exits.Tombstone}}
				exits.PendingStatus(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: all}, Spec: corev1.PodSpec{SchedulingGates: gates}})
			},
		},
		{
			places: []string{"internal/rules/annotations MaxRestarts"},
			keys:   []string{annotations.MaxRestarts},
			parse:  checkWorkloadAndService,
		},
		{
			places: []string{"internal/rules/probing composepod.StartPeriodAnnotation"},
			keys:   []string{composepod.StartPeriodAnnotation},
			parse: func(all map[string]string) {
				probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"true"}}}}
				pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{composepod.ServiceLabel: "web"}, Annotations: all}}
				probing.ScheduleOf(pod, &corev1.Container{StartupProbe: probe, ReadinessProbe: probe})
			},
		},
		{
			places: []string{"placement/workload hostdata.Node"},
			keys:   []string{hostdata.Node},
			parse:  planStatefulSet,
		},
		{
			places: []string{"internal/rules/evacuation Surge"},
			keys:   []string{evacuation.Surge},
			parse: func(all map[string]string) {
				evacuation.SurgesUntil(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "a", Annotations: all}})
			},
		},
	}
}

// nginxComposed are the annotations whose names the parser builds, or matches by their suffix.
var nginxComposed = []string{"permanent-redirect-code", "temporal-redirect-code", "configuration-snippet", "server-snippet"}

// exempt are the places that need no case, by the reason.
var exempt = map[string][]string{
	"only peers and administrators write the object, which has no namespace": {
		"peer/daemon/nodeclient records.PeerAnnotation", "peer/leader/meta records.PeerAnnotation", "peer/maintenance records.PeerAnnotation",
		"peer/volume/controller records.PeerAnnotation", "peer/network/dataplane records.WireGuardKeyAnnotation",
		"peer/network/gateway records.GatewayPortsAnnotation", "peer/network/gateway/crds versionAnnotation", "peer/volume/migrate marker",
		"placement HostPortsAnnotation", "placement/replvol OfferAnnotation", "peer/network/netmonitor records.PeerAnnotation",
		"internal/rules/moves localvolume.MigrationLabel", "internal/rules/moves Disrupted", "internal/rules/localvolume MigratedFrom",
		"peer/diagnose records.GatewayPortsAnnotation", "peer/diagnose placement.HostPortsAnnotation", "placement visitors.GatewayPortsAnnotation",
		"peer/admin/volumeadmin records.PeerAnnotation", "peer/admin/backupadmin records.PeerAnnotation",
		"internal/rules/visitors WithdrawnAnnotation", "internal/rules/visitors PublicAnnotation",
		"peer/apps/release records.GatewayPortsAnnotation", "peer/api preview.DomainAnnotation", "peer/apps/release preview.DomainAnnotation",
		"peer/diagnose preview.ExpiresAnnotation", "peer/diagnose visitors.UnservedAnnotation", "peer/apps/release key",
		"internal/rules/nodehealth Annotation", "placement/detour nodehealth.LinksAnnotation", "peer/state/records GatewayPortsAnnotation",
		"peer/apps/release placement.HostPortsAnnotation", "internal/rules/nodehealth LinksAnnotation",
		"peer/admin/adminserver records.ProblemsAnnotation",
	},
	"only peers and administrators may write the record of a release": {"peer/diagnose releaseapi.ImagesAnnotation"},
	"the value is only compared, copied, or used as a name or a number": {
		"peer/api corev1.ServiceAccountNameKey", "peer/api/sources corev1.MirrorPodAnnotationKey", "peer/daemon/guestcalls volume.AnnSelectedNode",
		"peer/node turn.SelectedNode", "peer/volume/controller volume.AnnSelectedNode", "placement/schedule volume.AnnSelectedNode",
		"peer/registry/retention imageapi.KeepAnnotation", "placement/endpoints corev1.AnnotationTopologyMode",
		"placement/endpoints corev1.DeprecatedAnnotationTopologyAwareHints", "placement/workload corev1.PodDeletionCost",
		"runtime/credentials key", "runtime/plan key", "peer/apps/release releaseapi.ClaimSourceAnnotation",
		"peer/apps/release/composediff releaseapi.ClaimSourceAnnotation", "peer/diagnose releaseapi.ClaimSourceAnnotation",
		"peer/volume/migrate volume.AnnSelectedNode", "peer/network/gateway/compile retryAnnotation",
		"peer/volume/controller volume.AnnStorageProvisioner", "peer/console/impact storagehelpers.AnnStorageProvisioner",
		"peer/console/impact storagehelpers.AnnDynamicallyProvisioned",
		"peer/node records.ProblemsAnnotation", "internal/rules/composepod ReplicaClaimAnnotation",
		"peer/apps/release/composediff hostdata.ComposeNode", "placement/workload hostdata.ComposeNode",
		"placement/workload composepod.StartPeriodAnnotation",
	},
	"only the command `peer migrate check` reads it, from another cluster": {
		`peer/admin/migration "k3s.io/node-args"`, `peer/admin/migration "kubernetes.io/ingress.class"`,
		`peer/admin/migration "objectset.rio.cattle.io/owner-gvk"`, "peer/admin/migration helmRelease", "peer/admin/migration key",
		`peer/admin/migration "metallb.io/address-pool"`, `peer/admin/migration "metallb.universe.tf/address-pool"`,
	},
}

func prefixed(prefix string, names []string, more ...string) (keys []string) {
	for _, name := range append(names, more...) {
		keys = append(keys, prefix+name)
	}
	return keys
}

func deployment(all map[string]string) *appsv1.Deployment {
	labels := map[string]string{"app": "web"}
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "uid", Annotations: all},
		Spec: appsv1.DeploymentSpec{
			Replicas: new(int32(1)), Selector: &metav1.LabelSelector{MatchLabels: labels},
			Strategy: appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels, Annotations: all},
				Spec: corev1.PodSpec{
					Containers: []corev1.Container{{Name: "web"}}, SchedulingGates: []corev1.PodSchedulingGate{{Name: annotations.After}},
				},
			},
		},
	}
}

func service(all map[string]string) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", Annotations: all},
		Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}},
	}
}

// report formats an error, as the API's warnings and the controllers' events do.
func report(err error) {
	if err != nil {
		_ = err.Error()
	}
}

func checkWorkloadAndService(all map[string]string) {
	for _, check := range []func(runtime.Object) error{
		annotations.CheckAfter, annotations.CheckAllPorts, annotations.CheckNames, annotations.CheckSeed, annotations.CheckUser, rollout.Check,
		annotations.CheckSync, annotations.CheckDockerBehavior, annotations.CheckTmpfs,
	} {
		report(check(deployment(all)))
		report(check(service(all)))
	}
}

func planReload(all map[string]string) {
	rules, err := reload.RulesOf(deployment(all))
	report(err)
	config := reload.Config{Ref: reload.Ref{Kind: reload.Secret, Name: "a-secret"}}
	rules.Follows(config.Ref)
	reload.Plan(reload.Input{Rules: rules, UID: "uid", Note: all[reload.NoteAnnotation], Configs: []reload.Config{config}})
}

// planDeployment has an old ReplicaSet with the annotations become the current one again, which rewrites its revision history.
func planDeployment(all map[string]string) {
	d, view := deployment(nil), placement.NewView()
	d.Annotations = all
	view.Upsert(d)
	for i, own := range []map[string]string{all, {"deployment.kubernetes.io/revision": "7"}} {
		set := &appsv1.ReplicaSet{
			ObjectMeta: metav1.ObjectMeta{
				Namespace: "shop", Name: fmt.Sprint("web-", i), UID: types.UID(fmt.Sprint(i)), Labels: d.Spec.Template.Labels,
				Annotations:     map[string]string{"deployment.kubernetes.io/revision": "1"},
				OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))},
			},
			Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(0)), Selector: d.Spec.Selector, Template: *d.Spec.Template.DeepCopy()},
		}
		maps.Copy(set.Annotations, own)
		set.Spec.Template.Spec.Priority = map[int]*int32{1: new(int32(1))}[i]
		view.Upsert(set)
	}
	workload.PlanDeployment(view, d, time.Unix(0, 0))
}

func planStatefulSet(all map[string]string) {
	d, view := deployment(nil), placement.NewView()
	set := &appsv1.StatefulSet{
		ObjectMeta: d.ObjectMeta, Spec: appsv1.StatefulSetSpec{Replicas: d.Spec.Replicas, Selector: d.Spec.Selector, Template: d.Spec.Template},
	}
	set.Annotations = all
	view.Upsert(set)
	workload.PlanStatefulSet(view, set, time.Unix(0, 0))
}

// oneService is a cluster without Secrets and ConfigMaps.
type oneService struct{ service *corev1.Service }

func (o oneService) Service(types.NamespacedName) (services.Service, bool) {
	return services.Service{Service: o.service}, true
}
func (oneService) Secret(types.NamespacedName) (*corev1.Secret, error) {
	return nil, compile.ErrNotFound
}
func (oneService) ConfigMap(types.NamespacedName) (*corev1.ConfigMap, error) {
	return nil, compile.ErrNotFound
}

// compileIngress gives the annotations to an Ingress with several paths, to its canary and to its Service.
func compileIngress(all map[string]string) {
	port := networkingv1.ServiceBackendPort{Number: 80}
	backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "web", Port: port}}
	rule := networkingv1.IngressRule{Host: "shop.test"}
	rule.HTTP = &networkingv1.HTTPIngressRuleValue{}
	for i := range 10 {
		rule.HTTP.Paths = append(rule.HTTP.Paths, networkingv1.HTTPIngressPath{Path: fmt.Sprint("/", i), Backend: backend})
	}
	cluster := compile.Cluster{Adopted: []string{"nginx"}, Objects: oneService{service(all)}}
	for _, enabled := range []string{"enable-cors", "canary"} {
		own := map[string]string{"kubernetes.io/ingress.class": "nginx", nginx.Prefix + enabled: "true"}
		maps.Copy(own, all)
		cluster.Ingresses = append(cluster.Ingresses, &networkingv1.Ingress{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: enabled, Annotations: own},
			Spec:       networkingv1.IngressSpec{Rules: []networkingv1.IngressRule{rule}},
		})
	}
	compile.Compile(cluster)
}
