package compose

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

// converter holds one conversion.
type converter struct {
	Input
	release  string
	services []*service // by name
	byName   map[string]*service
	result   Result
	// added has the objects by "KIND/NAME".
	added map[string]Object
	// ports are by "PORT/PROTOCOL".
	ports map[string][]publication
	// urls are by hostname and path.
	urls       map[string]*service
	publicURLs []publicURL
	// binds are the bind mounts of all services, outer paths first.
	binds []bind
	roots []*dataRoot
	// fromLabels is set if the routing labels of proxies become Ingresses.
	fromLabels bool
	// partners are the namespaces of x-shoal.projects, by network.
	partners map[string][]string
	// claims are the project's, by name.
	claims         map[string]*ownClaim
	volumeDefaults volumeDefaults
	// shape is the result of hashShape when the Jobs were named.
	shape string
	// as07 is set in the conversion with which introduceDefaults compares.
	as07 bool
}

// service is a Compose service and the pod that it becomes.
type service struct {
	types.ServiceConfig
	deploy types.DeployConfig // Deploy, or the zero value
	shoal  serviceExtension
	image  Image
	// deployed is nil for a new service.
	deployed *Workload
	// name is the name of the objects. workload differs from it for Jobs.
	name, workload string
	job, global    bool
	aliases        []string
	// former is the service as 0.7 converts it, if introduceDefaults has needed that.
	former *service
	// releaseHash is the value of releaseAnnotation, if the service's Job has one.
	releaseHash string

	pod       corev1.PodTemplateSpec
	container *corev1.Container
	// shared names what the pods have in common with all pods that use the same: claims, and paths on a node.
	shared []string
	claims []string
	// replicaClaims each belong to one replica, and so tie no pods together.
	replicaClaims []string
	// node is the only node that may run the pods.
	node string
	// dataNode is the node of the host paths, for a group that is deployed without a pin.
	dataNode string
	// exclusive says why an old and a new pod cannot run at the same time, apart from their volumes.
	exclusive string
	// volume names a claim or a writable path that ties the pods to one node. written names any persistent storage that the service writes to.
	volume, written string
	// public are the ports of the LoadBalancer Service.
	public []corev1.ServicePort
	// open are the container's ports that clients outside the project reach.
	open []corev1.ContainerPort
	// sites are the URLs of x-shoal.url.
	sites []site
	// routes are those that a proxy would read from the service.
	routes []*proxyRoute
	// seeded are the volumes that get the image's files.
	seeded []string
	// uploads are mounts whose image volume is added when all other mounts are known.
	uploads []types.ServiceVolumeConfig
	rules   []annotations.SyncRule
	// files are the targets of rules that deliver a single file.
	files []string
	// as07 is the converter's, and newDefaults are the reasons of hasNewDefault.
	as07        bool
	newDefaults []string
}

// serviceExtension is x-shoal of a service.
type serviceExtension struct {
	URL       urlList    `json:"url" help:"Serve the service at https://HOSTNAME[/PATH], http://HOSTNAME[/PATH], auto, or a list of them."`
	Redirect  bool       `json:"redirect" help:"Redirect the other URLs of the list to the first."`
	Port      int32      `json:"port" help:"The container's HTTP port, if the file and the image declare none, or several."`
	BasicAuth *basicAuth `json:"basic_auth" help:"Ask for a password at the URL."`
	// AccessLog, Compress and Sticky apply to the service's Ingresses. If they are set, they override a proxy's labels.
	AccessLog *bool `json:"access_log" help:"Log every request."`
	Compress  *bool `json:"compress" help:"Compress responses with zstd or gzip."`
	Sticky    *bool `json:"sticky" help:"Keep each client on one replica, with a cookie."`

	Host   string   `json:"host" help:"The node that runs the service."`
	Job    *bool    `json:"job" help:"Run once in each release."`
	Data   []string `json:"data" help:"Mount points whose claims never get local files."`
	Sync   []string `json:"sync" help:"Mount points whose claims get local files, also with :ro."`
	Socket string   `json:"socket" enum:"drop" help:"Leave out an optional mount of the Docker socket."`

	Schedule string `json:"schedule" help:"Run the service at these times, in cron's five fields and in the time zone of its variable TZ."`
	Rolling  *bool  `json:"rolling" help:"Whether an update may run the old and the new pod on the service's volumes at once."`

	FollowData     *bool `json:"follow_data" help:"Prefer the node of the project's data. Set it to false for a busy worker."`
	PreferSameNode bool  `json:"prefer_same_node" help:"Send each connection to a replica on the caller's node, if one is ready there."`
}

const (
	extension = "x-shoal"
	// dropSocket is the only value of x-shoal.socket.
	dropSocket = "drop"
)

// Convert converts the enabled services of a project. The objects have no namespace.
func Convert(in Input) *Result {
	c := convertServices(in, false)
	c.introduceDefaults(in)
	c.findUnclaimed()
	c.hideSecrets()
	c.addEnvironmentTargets(c.shape)
	c.addWorkloads()
	c.encryptPasswords()
	c.fitServiceQuota()
	c.compareWithParent()
	c.warnOfLiveDeliveries()
	c.result.Findings = sortFindings(c.result.Findings)
	return &c.result
}

// convertServices completes the pods, and adds all objects but the workloads.
func convertServices(in Input, as07 bool) *converter {
	c := &converter{
		Input: in, as07: as07, release: Name(in.Project.Name),
		byName: map[string]*service{}, added: map[string]Object{}, ports: map[string][]publication{}, urls: map[string]*service{},
		claims: map[string]*ownClaim{}, result: Result{SecretSources: map[string]string{}, Targets: map[string]variables.Target{}},
	}
	c.Namespace = cmp.Or(in.Namespace, c.release)
	c.checkKeys()
	c.adaptToPreview()
	c.readProjectExtension()
	for _, name := range c.Project.ServiceNames() {
		c.addService(c.Project.Services[name])
	}
	if len(c.services) == 0 {
		c.refuse("services", "enable a profile with --profile; `peer down` removes a project", "no service is enabled")
	}
	c.assignAliases()
	c.findRoots()
	c.planProxyRoutes()
	c.assignPreviewHosts()
	for _, s := range c.services {
		c.convertProcess(s)
		c.convertRestart(s)
		c.convertHealthCheck(s)
		c.convertSecurity(s)
		c.convertResources(s)
		c.convertDNS(s)
		c.convertMounts(s)
		c.convertPorts(s)
		c.convertPlacement(s)
		c.checkPorts(s)
		c.addIngress(s)
		c.addProxyRoutes(s)
		c.convertLocality(s)
		c.addServices(s)
	}
	c.reportURLs()
	c.confineToPreview()
	c.chooseClasses()
	c.findLosses()
	c.annotateClaims()
	c.noteUpgrade()
	c.placeGroups()
	c.findMoves()
	c.addPolicies()
	c.nameJobs()
	return c
}

func (c *converter) addService(config types.ServiceConfig) {
	s := &service{ServiceConfig: config, name: ServiceName(config.Name), image: c.Images[config.Name], as07: c.as07}
	for _, other := range c.services {
		if other.name == s.name {
			c.refuse(s.key(""), "rename one of the services", "this service and %s would both be named %s", other.Name, s.name)
			return
		}
	}
	if config.Deploy != nil {
		s.deploy = *config.Deploy
	}
	c.readExtension(s.key(extension), config.Extensions, &s.shoal)
	s.deployed = c.deployedAs(s.name)
	s.workload, s.job, s.global = s.name, c.isJob(s), s.deploy.Mode == "global"
	s.pod = corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: c.selector(s), Annotations: map[string]string{conversionAnnotation: conversion}},
		Spec: corev1.PodSpec{
			Containers: []corev1.Container{{Name: s.name, TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError}},
			// Links would add variables such as WEB_PORT=tcp://..., which programs mistake for their settings.
			EnableServiceLinks: new(false), AutomountServiceAccountToken: new(false),
		},
	}
	s.container = &s.pod.Spec.Containers[0]
	c.readSites(s)
	c.services, c.byName[s.Name] = append(c.services, s), s
}

// key returns the path of one of the service's keys.
func (s *service) key(name string) string {
	return strings.TrimSuffix("services."+s.Name+"."+name, ".")
}

func (c *converter) selector(s *service) map[string]string {
	return map[string]string{ProjectLabel: c.release, ServiceLabel: s.name}
}

// meta returns the metadata of an object. s is nil for objects that services may share.
func (c *converter) meta(s *service, name string) metav1.ObjectMeta {
	if s == nil {
		return metav1.ObjectMeta{Name: name, Labels: map[string]string{ProjectLabel: c.release}}
	}
	return metav1.ObjectMeta{Name: name, Labels: c.selector(s)}
}

type apiObject interface {
	runtime.Object
	GetName() string
}

// add adds an object once, and refuses a different object of the same name.
func (c *converter) add(source string, version schema.GroupVersion, object apiObject) {
	kind := reflect.TypeOf(object).Elem().Name()
	object.GetObjectKind().SetGroupVersionKind(version.WithKind(kind))
	id := kind + "/" + object.GetName()
	if other, taken := c.added[id]; taken {
		if !reflect.DeepEqual(other.Object, runtime.Object(object)) {
			c.refuse(source, "rename one of them", "this key and %s both need a %s named %s", other.Source, kind, object.GetName())
		}
		return
	}
	c.added[id] = Object{object, source}
	c.result.Objects = append(c.result.Objects, c.added[id])
}

func (c *converter) note(key, format string, args ...any) {
	c.result.Findings = append(c.result.Findings, Finding{Severity: Note, Key: key, Message: fmt.Sprintf(format, args...)})
}

func (c *converter) warn(class warning.Class, key, format string, args ...any) {
	c.result.Findings = append(c.result.Findings, Finding{Severity: Warning, Key: key, Message: class.Textf(format, args...)})
}

func (c *converter) refuse(key, remedy, format string, args ...any) {
	c.result.Findings = append(c.result.Findings, Finding{Severity: Refusal, Key: key, Message: fmt.Sprintf(format, args...), Remedy: remedy})
}

// refuseUnless is refuse for a risk that --allow accepts.
func (c *converter) refuseUnless(risk, key, remedy, format string, args ...any) {
	if slices.Contains(c.Allowed, risk) {
		c.warn(warning.Accepted, key, format, args...)
	} else {
		c.refuse(key, remedy+", or pass --allow "+risk, format, args...)
	}
}

// Manifest returns an object as JSON, without the empty status that Go's types would add.
func (o Object) Manifest() ([]byte, error) {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(o.Object)
	if err != nil {
		return nil, err
	}
	delete(fields, "status")
	return json.Marshal(fields)
}
