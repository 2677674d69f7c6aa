// Package compose converts a Compose project to Kubernetes objects. The conversion is pure: the caller supplies what it needs to know about
// local files, images and the cluster, and the same input always gives the same objects.
//
// Every key of the Compose specification is mapped, ignored with a warning, or refused with a remedy; keys.go has the table.
// docs/compose-reference.md describes the mapping.
package compose

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/imagename"
	"shoal/peer/apps/release/variables"
	"shoal/peer/wire/releaseapi"
)

// Labels and annotations of the converted objects.
const (
	// ProjectLabel is on every object, with the name of the release.
	ProjectLabel = composepod.ProjectLabel
	// ServiceLabel is on the objects and pods of a service.
	ServiceLabel = composepod.ServiceLabel
	// groupLabel is on pods that must share a node.
	groupLabel = "compose.shoal.io/group"
	// SourceAnnotation says what a claim stores: "volume NAME", "path PATH", or "service NAME at PATH".
	SourceAnnotation = "compose.shoal.io/source"
)

// Project is a loaded Compose project.
type Project struct {
	*types.Project
	// Unmapped is the result of UnmappedKeys for the project's model.
	Unmapped []tree.Path
	// ExtensionFiles names the last file that sets each key of x-shoal, such as "services.web.x-shoal.url". The key "" stands for all others.
	ExtensionFiles map[string]string
	// Paths describes the local files and directories that the project names, by their absolute path. The source of a bind mount that is not
	// listed is a path on a node.
	Paths map[string]Path
	// Withheld lists the files that a stage must not get, by absolute paths with resolved directories. Path.Withheld has those in one directory.
	Withheld []string
	// Home is the user's home directory.
	Home string
	// Owners is nil on macOS and Windows.
	Owners *Owners
	// Proxies are the reverse proxies that were left out, because Ingresses replace them.
	Proxies []string
	// Certificates lists the files in the local directories that are mounted at CertificateDir, by absolute path. It has no empty directory.
	Certificates map[string][]string
	// Skipped are the services of --skip.
	Skipped []string
	// Confidential has the variables that seem to be secrets, for the keys of services that become part of their pods. Its keys are paths such as
	// "services.web.command".
	Confidential map[string][]Variable
	// Preview is nil unless the project is deployed as one.
	Preview *Preview
}

// Variable is a variable of the Compose files.
type Variable struct{ Name, Value string }

// PathKind is what a local path leads to.
type PathKind int

// The kinds of local paths.
const (
	Missing PathKind = iota
	File
	EmptyDirectory
	Directory
	// Unreadable paths have a Problem.
	Unreadable
)

// Size limits of local paths, in bytes.
const (
	// MaxSecretSize is the largest file that is stored in a Secret. A release's record holds all its Secrets, and is limited to 1 MiB.
	MaxSecretSize = 256 << 10
	// MaxUploadSize is the largest file or directory that is uploaded as an image.
	MaxUploadSize = 64 << 20
)

// Path is a file or directory on the machine that has the Compose file.
type Path struct {
	// Name is the same on every machine that has the project: "./data", "../shared" or "~/data".
	Name string
	Kind PathKind
	// IsDir tells an unreadable directory from an unreadable file.
	IsDir bool
	// Size is the size of a file, or of a directory's files. Counting stops above MaxUploadSize.
	Size int64
	// Content is set for a file of at most MaxSecretSize.
	Content    []byte
	Executable bool
	// Owner is set if the project has Owners.
	Owner annotations.Owner
	// Skipped lists the first few sockets, pipes and devices in the directory.
	Skipped []string
	// CRLFScript is the relative path of a script in the directory for which IsCRLFScript holds, if there is one.
	CRLFScript string
	// Hidden lists the subdirectories that every service covers with another mount. They are neither counted nor uploaded.
	Hidden []string
	// Withheld lists the files in the directory that a stage must not get, because they have the secrets of its parent or of another stage.
	Withheld []string
	Problem  string
}

// fitsUpload reports whether a path has files that can be delivered.
func (p Path) fitsUpload() bool {
	return (p.Kind == File || p.Kind == Directory) && p.Size <= MaxUploadSize
}

// hasData reports whether a path is a directory with files, which this user may be unable to read.
func (p Path) hasData() bool { return p.IsDir && p.Kind != EmptyDirectory }

// Omits reports whether an entry of the directory, named by its slash-separated relative path, is left out of an upload.
func (p Path) Omits(name string) bool {
	return path.Base(name) == ".git" || slices.Contains(p.Hidden, name) || slices.Contains(p.Withheld, name)
}

// Image is what the conversion needs of an image's configuration.
type Image struct {
	// Reference includes the digest.
	Reference     string                   `json:"reference"`
	Architectures []string                 `json:"architectures,omitempty"`
	Entrypoint    []string                 `json:"entrypoint,omitempty"`
	Cmd           []string                 `json:"cmd,omitempty"`
	Shell         []string                 `json:"shell,omitempty"`
	Volumes       []string                 `json:"volumes,omitempty"`
	Ports         []int32                  `json:"ports,omitempty"`
	HealthCheck   *types.HealthCheckConfig `json:"healthCheck,omitempty"`
	// PullSecret names the Secret that nodes need to pull the image.
	PullSecret string `json:"-"`
}

// MountedImage returns the key in Input.Images for the source of a mount of type image.
func MountedImage(reference string) string { return "mount " + reference }

// Node is a node that runs pods.
type Node struct {
	Name, Architecture string
	Addresses          []string
	Guest              bool
	ImageVolumes       imagename.Volumes
}

// Cluster is the state that the conversion depends on. A nil slice or map is unknown, for lack of a connection or a permission, and the checks
// that need it are left to the cluster.
type Cluster struct {
	// PeerPort is the TCP and UDP port of all peers, or 0.
	PeerPort       int32
	Nodes          []Node
	RuntimeClasses []string
	// Claims and Secrets exist in the namespace.
	Claims  []corev1.PersistentVolumeClaim
	Secrets map[string][]string // the keys, by name; only the Secrets that ExternalSecrets names are needed
	// Workloads are those of the project, oldest first.
	Workloads []Workload
	// NoGuests says why the namespace's pods may not run on guests, if that is known.
	NoGuests string
	// Ports maps ports on the nodes' addresses, such as "80/TCP", to the Service of another project that has them.
	Ports map[string]string
	// AwaitedPorts is like Ports, for Services without an address. A host port on every node takes a Service's addresses away.
	AwaitedPorts map[string]string
	// Gateway is set if Ingresses use ports 80 and 443 of the nodes, or wait for them.
	Gateway bool
	// Ingresses are those of all namespaces, also the project's own.
	Ingresses []networkingv1.Ingress
	// OwnIngresses are those of the project, with all their fields.
	OwnIngresses []networkingv1.Ingress
	// Sites is nil if it is unknown.
	Sites *releaseapi.Sites
	// Certificates says of the Secrets that the project's Ingresses name whether they exist.
	Certificates map[string]bool
	// Services are those of all Compose projects, also the project's own. They are needed if HasSharedNetwork holds.
	Services []*corev1.Service
	// NamespaceServices are all Services of the namespace.
	NamespaceServices []corev1.Service
	// FreeServices is how many more Services the namespace's quotas allow. It is nil without such a quota.
	FreeServices *int64
	// AddressPool is set if LoadBalancer Services get addresses of their own.
	AddressPool bool
	// Storage is empty if it is unknown. Then only the built-in classes are recognized.
	Storage releaseapi.Storage
}

// Input is everything that a conversion depends on.
type Input struct {
	Project *Project
	Cluster Cluster
	// Parent is set for a stage or a preview that is about to be deployed.
	Parent *Parent
	// Namespace is that of the release. The default is the release's name.
	Namespace string
	// Images are by service name and by MountedImage. Without an entry, the reference is used as it is written.
	Images map[string]Image
	// Uploads are the references of the images that hold Result.Uploads, by Upload.Name.
	Uploads map[string]string
	// Salt keeps the hashes in object names from revealing the content of Secrets.
	Salt []byte
	// TimeoutSeconds is how long the release waits for its workloads. Deployments wait at least as long.
	TimeoutSeconds int32
	// Allowed are the values of --allow.
	Allowed []string
	// MayMigrate turns a change to a replicated class into one of Result.Migrations. Otherwise it is refused.
	MayMigrate bool
	// MayDisplace accepts a new host port that takes the traffic of the gateway or of another project's Service, and a new URL whose port such
	// a Service has.
	MayDisplace bool
	// MayShareURL accepts a new hostname in a list of URLs that another project has.
	MayShareURL bool
	// MayCopyData turns a directory that cannot be delivered into a claim, and one of Result.Moves. Otherwise it is refused.
	MayCopyData bool
}

// Severity is the consequence of a Finding.
type Severity int

// The severities.
const (
	// Note describes a consequence that users should know before they confirm.
	Note Severity = iota
	// Warning reports something that is ignored, or behaves differently than in Docker.
	Warning
	// Refusal prevents the deployment.
	Refusal
)

// Finding is a remark about one key.
type Finding struct {
	Severity Severity
	// Key is the path in the Compose file, such as "services.web.ports".
	Key     string
	Message string
	// Remedy is set for every refusal.
	Remedy string
}

// String returns the finding as one line.
func (f Finding) String() string {
	if f.Remedy == "" {
		return f.Key + ": " + f.Message
	}
	return f.Key + ": " + f.Message + ": " + f.Remedy
}

// Object is a converted object.
type Object struct {
	runtime.Object
	// Source is the path in the Compose file that the object comes from.
	Source string
}

// Result is a converted project. Its objects must not be applied if Err is not nil.
type Result struct {
	Objects  []Object
	Findings []Finding
	// Losses are the mount points that would no longer show their data. They need the user's consent.
	Losses  []Finding
	Uploads []Upload
	// Unclaimed are the losses that occur only if the release replaces the pods of a Deployment, by its name.
	Unclaimed map[string][]Finding
	// Mirrored are the claims whose deliveries have delivery.Offer.Mirror.
	Mirrored []string
	// Copies are the services with a loss because each pod has a copy of a writable path, by the names of their objects.
	Copies []string
	// SecretSources name the file, secret or config that each Secret holds, by the name of the Secret.
	SecretSources map[string]string
	// Targets say where the variables of services, secrets and configs end up, by their keys in the Compose file.
	Targets map[string]variables.Target
	// Migrations need the user's consent. The objects still have the old classes, so the caller converts again afterwards.
	Migrations []Migration
	// Moves are the new claims whose data may be on this machine.
	Moves []Move
	// Missed are the moves that come too late: a release has had the claim.
	Missed []Move
	// RefusesOlderCommit is x-shoal.refuse_older_commit.
	RefusesOlderCommit bool
	// Unserved are the URLs, as HOSTNAME/PATH, of which a finding says that they will not work.
	Unserved []string
	// PreviewURLs are the URLs of a preview's services, by the names of their variables.
	PreviewURLs map[string]string
	// LocalTargets are the mount points that show paths of this machine, by the names of their services' objects.
	LocalTargets map[string][]string
}

// Err lists all refusals, or is nil.
func (r *Result) Err() error {
	var lines []string
	for _, f := range r.Findings {
		if f.Severity == Refusal {
			lines = append(lines, fmt.Sprintf("  %s: %s\n    fix: %s", f.Key, f.Message, f.Remedy))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return errors.New("the Compose project cannot be deployed, and nothing was changed:\n" + strings.Join(lines, "\n") +
		"\nChange the file, add an override file, or leave a service out with --skip SERVICE")
}

// HasRoutes reports whether one of some services, by the names of their objects, has an Ingress. Only then do the findings of IngressKey
// concern a release of these services.
func (r *Result) HasRoutes(services map[string]bool) bool {
	return slices.ContainsFunc(r.Objects, func(o Object) bool {
		ingress, is := o.Object.(*networkingv1.Ingress)
		return is && services[ingress.Labels[ServiceLabel]]
	})
}

func sortFindings(findings []Finding) []Finding {
	slices.SortFunc(findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.Severity, b.Severity), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Message, b.Message))
	})
	return slices.Compact(findings)
}
