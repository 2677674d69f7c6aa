package compose

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
)

const (
	// dataDir is the directory in a claim that containers see. The root of a block volume has lost+found, which databases refuse.
	dataDir = "data"
	// defaultSize is not enforced for local volumes.
	defaultSize = "10Gi"
	// The sources of claims begin with these.
	pathPrefix   = "path "
	volumePrefix = "volume "
)

// volumeExtension is x-shoal of a volume.
type volumeExtension struct {
	Class  string             `json:"class" help:"The StorageClass, such as local or replicated."`
	Size   *resource.Quantity `json:"size" help:"The size, such as 20Gi."`
	Backup string             `json:"backup" enum:"true,false,live" help:"Whether a local volume is backed up; live does not freeze its pods."`
}

func (c *converter) existingClaim(match func(*corev1.PersistentVolumeClaim) bool) *corev1.PersistentVolumeClaim {
	for i := range c.Cluster.Claims {
		if match(&c.Cluster.Claims[i]) {
			return &c.Cluster.Claims[i]
		}
	}
	return nil
}

func (c *converter) claimNamed(name string) *corev1.PersistentVolumeClaim {
	return c.existingClaim(func(claim *corev1.PersistentVolumeClaim) bool { return claim.Name == name })
}

// addClaim adds the claim that stores source, and returns its name. chooseClasses decides on its final class and size.
func (c *converter) addClaim(key, name, source string, settings volumeExtension, syncs bool) string {
	old := c.claimNamed(name)
	spec := claimSpec(cmp.Or(settings.Class, localClass), *cmp.Or(settings.Size, new(resource.MustParse(defaultSize))))
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: c.meta(nil, name), Spec: spec}
	if old != nil && (old.Labels[ProjectLabel] != c.release || old.Annotations[SourceAnnotation] != source) {
		c.refuse(key, "rename the volume, or use the claim with `external: true`", "the claim %s exists and holds other data", name)
	} else if c.claims[name] == nil {
		c.claims[name] = &ownClaim{
			PersistentVolumeClaim: claim, key: key, settings: settings, old: old, implicit: !strings.HasPrefix(source, volumePrefix),
		}
	}
	claim.Annotations = map[string]string{SourceAnnotation: source}
	if syncs {
		claim.Annotations[syncAnnotation] = "true"
	}
	if settings.Backup != "" {
		claim.Annotations[annotations.Backup] = settings.Backup
	}
	c.add(key, corev1.SchemeGroupVersion, claim)
	return name
}

func claimSpec(class string, capacity resource.Quantity) corev1.PersistentVolumeClaimSpec {
	return corev1.PersistentVolumeClaimSpec{
		AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, StorageClassName: &class,
		Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: capacity}},
	}
}

func claimSource(name string) corev1.VolumeSource {
	return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
}

// mountClaim returns the name of the pod's volume.
func (c *converter) mountClaim(s *service, name, subPath string, v types.ServiceVolumeConfig) string {
	options := cmp.Or(v.Volume, &types.ServiceVolumeVolume{})
	mount := corev1.VolumeMount{MountPath: v.Target, ReadOnly: v.ReadOnly, SubPath: c.subPath(s, subPath, options.Subpath)}
	volume := s.mount(name, claimSource(name), mount)
	if !options.NoCopy {
		s.seeded = append(s.seeded, volume)
	}
	if old := c.claimNamed(name); old != nil && slices.Contains(old.Spec.AccessModes, corev1.ReadWriteMany) {
		s.useStorage("the volume "+name, v.ReadOnly)
		return volume
	}
	if s.global {
		remedy := "mount a path on the nodes"
		if v.Type == types.VolumeTypeBind && !v.ReadOnly {
			remedy = "add :ro if the service only reads there, or " + remedy + s.howToSave(v.Target)
		}
		c.refuse(s.key("volumes"), remedy, "a service in global mode cannot use the volume at %s on every node", v.Target)
	}
	s.claims, s.shared = append(s.claims, name), append(s.shared, "volume "+name)
	s.useVolume("the volume "+name, v.ReadOnly)
	return volume
}

func (c *converter) subPath(s *service, dir, below string) string {
	if slices.Contains(strings.Split(below, "/"), "..") {
		c.refuse(s.key("volumes"), "remove the ..", "the subpath %s leaves the volume", below)
	}
	return strings.TrimPrefix(path.Join("/", dir, below), "/")
}

func (c *converter) mountNamedVolume(s *service, v types.ServiceVolumeConfig) {
	volume, key := c.Project.Volumes[v.Source], "volumes."+v.Source
	// compose-go prefixes the project's name unless the file sets a name.
	id := volume.Name
	if id == c.Project.Name+"_"+v.Source && !volume.External {
		id = v.Source
	}
	var settings volumeExtension
	c.readExtension(key+"."+extension, volume.Extensions, &settings)
	switch old := c.claimNamed(Name(id)); {
	case bool(volume.External) && old == nil && c.Cluster.Claims != nil:
		c.refuse(key, "create the claim in the project's namespace, or remove `external`", "the claim %s does not exist", Name(id))
	case bool(volume.External) && (old == nil || old.Annotations[SourceAnnotation] == ""):
		c.mountClaim(s, Name(id), "", v)
	case bool(volume.External):
		c.mountClaim(s, Name(id), dataDir, v)
	case volume.Driver != "" && volume.Driver != "local":
		c.refuse(key+".driver", "name a StorageClass in x-shoal.class", "the volume plugin %s is not supported", volume.Driver)
	case len(volume.DriverOpts) > 0:
		c.mountDevice(s, key+".driver_opts", volume.DriverOpts, v)
	default:
		if volume.Name != c.Project.Name+"_"+v.Source {
			c.checkSharedVolume(key+".name", id)
		}
		c.addClaim(key, Name(id), volumePrefix+id, settings, false)
		c.addMove(Move{Claim: Name(id), Name: "volume " + volume.Name, Volume: volume.Name})
		c.mountClaim(s, Name(id), dataDir, v)
	}
}

// NewSharedVolumes returns the volumes without a claim that have a name of their own, under which Docker shares them between projects.
func NewSharedVolumes(project *Project, claims []corev1.PersistentVolumeClaim) (names []string) {
	for _, key := range project.VolumeNames() {
		volume := project.Volumes[key]
		exists := slices.ContainsFunc(claims, func(claim corev1.PersistentVolumeClaim) bool { return claim.Name == Name(volume.Name) })
		if !bool(volume.External) && volume.Name != project.Name+"_"+key && !exists {
			names = append(names, volume.Name)
		}
	}
	return names
}

// checkSharedVolume keeps a project from getting an empty volume where Docker would give it the data of another project.
func (c *converter) checkSharedVolume(key, name string) {
	if !slices.Contains(c.Cluster.Storage.Elsewhere, name) || c.claimNamed(Name(name)) != nil {
		return
	}
	c.result.Losses = append(c.result.Losses, Finding{
		Key:     key,
		Message: fmt.Sprintf("a project in another namespace has the volume %s, and this one would get an empty one", name),
		Remedy:  "to share it, deploy this project to that namespace with -n, and name the claim with `external: true`; otherwise remove `name`",
	})
}

// mountDevice mounts a volume whose driver_opts are arguments of mount(8).
func (c *converter) mountDevice(s *service, key string, options types.Options, v types.ServiceVolumeConfig) {
	flags := strings.Split(options["o"], ",")
	if slices.Contains(flags, "bind") {
		c.refuse(key, "mount the path in the service: "+options["device"]+":"+v.Target, "a volume cannot be a bind mount")
		return
	}
	server, export, found := strings.Cut(options["device"], ":/")
	var ignored []string
	for _, flag := range flags {
		if address, isAddress := strings.CutPrefix(flag, "addr="); isAddress {
			server = address
		} else if flag != "" && flag != "rw" && flag != "ro" {
			ignored = append(ignored, flag)
		}
	}
	if options["type"] != "nfs" && options["type"] != "nfs4" || !found || server == "" {
		c.refuse(key, "create a PersistentVolume and its claim, and set `external: true`", "only NFS with addr and device is supported")
		return
	}
	if len(ignored) > 0 {
		c.warn(warning.Ignored, key, "these mount options are ignored: %s", strings.Join(ignored, ","))
	}
	subPath := c.subPath(s, "", cmp.Or(v.Volume, &types.ServiceVolumeVolume{}).Subpath)
	readOnly := v.ReadOnly || slices.Contains(flags, "ro")
	s.mount(v.Source, corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: server, Path: "/" + export}},
		corev1.VolumeMount{MountPath: v.Target, SubPath: subPath, ReadOnly: readOnly})
	s.useStorage("the NFS volume "+v.Source, readOnly)
}

func anonymousSource(s *service, target string) string { return "service " + s.name + " at " + target }

// keepsAnonymousVolume reports whether an anonymous volume outlives a pod. A one-shot service starts afresh, and a service in global mode can
// have no claim. The runs of a schedule never overlap.
func (c *converter) keepsAnonymousVolume(s *service, v types.ServiceVolumeConfig) bool {
	switch {
	case !s.job && !s.global && s.GetScale() <= 1:
		return true
	case s.isScheduled() && s.hasNewDefault(v.Target+" is now a claim"):
		return true
	case !s.job && !s.global && !v.ReadOnly && s.hasNewDefault("each replica now keeps "+v.Target+" in a claim"):
		return true
	}
	if old := c.existingClaim(func(claim *corev1.PersistentVolumeClaim) bool {
		return claim.Labels[ProjectLabel] == c.release && claim.Annotations[SourceAnnotation] == anonymousSource(s, v.Target)
	}); old != nil { // findLosses asks for consent when the service leaves it
		c.note(s.key("volumes"), "each pod gets a new volume at %s; the old data stays in the claim %s", v.Target, old.Name)
	}
	return false
}

func (c *converter) mountAnonymousVolume(s *service, v types.ServiceVolumeConfig) {
	source := anonymousSource(s, v.Target)
	name := withHash(Name(s.name+"-"+v.Target), hash(nil, source)[:6])
	switch {
	case !c.keepsAnonymousVolume(s, v):
		s.mountEphemeral(v, nil)
	case s.GetScale() > 1:
		c.mountReplicaClaims(s, v, name)
	default:
		c.addClaim(s.key("volumes"), name, source, volumeExtension{}, false)
		c.addMove(Move{Claim: name, Name: "the volume of " + s.Name + " at " + v.Target, Service: s.Name, Target: v.Target})
		c.mountClaim(s, name, dataDir, v)
	}
}

func (s *service) mountEphemeral(v types.ServiceVolumeConfig, annotations map[string]string) {
	template := &corev1.PersistentVolumeClaimTemplate{Spec: claimSpec(localClass, resource.MustParse(defaultSize))}
	template.Annotations = annotations
	source := corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{VolumeClaimTemplate: template}}
	s.seeded = append(s.seeded, s.mount(v.Target, source, corev1.VolumeMount{MountPath: v.Target, ReadOnly: v.ReadOnly, SubPath: dataDir}))
}

// mountReplicaClaims gives each replica a claim of its own, so the replicas still spread. The first has the claim of a single replica.
func (c *converter) mountReplicaClaims(s *service, v types.ServiceVolumeConfig, first string) {
	if s.GetScale() > maxReplicaClaims {
		c.refuse(s.key("volumes"), "mount a tmpfs or a named volume there", "more than %d replicas cannot each have a claim at %s",
			maxReplicaClaims, v.Target)
		return
	}
	for i := range s.GetScale() {
		source := anonymousSource(s, v.Target)
		if i > 0 {
			source += fmt.Sprintf(" (replica %d)", i+1)
		}
		s.replicaClaims = append(s.replicaClaims, c.addClaim(s.key("volumes"), composepod.ReplicaClaim(first, i), source, volumeExtension{}, false))
	}
	if c.isUnused(composepod.ReplicaClaim(first, 1)) {
		c.note(s.key("volumes"), "each replica keeps %s in a claim of its own; if those files are disposable, mount a tmpfs there", v.Target)
	}
	s.mountEphemeral(v, map[string]string{composepod.ReplicaClaimAnnotation: first})
}

// maxReplicaClaims keeps a release within the size of its record.
const maxReplicaClaims = 200

// mountImageVolumes keeps what the image declares with VOLUME, as Compose does when it re-creates a container. Where no claim is possible,
// the node provides a directory for the pod's life.
func (c *converter) mountImageVolumes(s *service) {
	for _, target := range s.imageVolumes() {
		switch {
		case s.mounted(target):
		case s.isNodeImage() && s.keepsWritesAt(target): // the node may have stored the data in that mount before the image was known
		case s.isNodeImage() && s.as07:
		case c.keepsAnonymousVolume(s, types.ServiceVolumeConfig{Target: target}):
			if s.isNodeImage() && s.GetScale() <= 1 {
				s.hasNewDefault(target + " is now a claim")
			}
			c.mountAnonymousVolume(s, types.ServiceVolumeConfig{Target: target})
		}
	}
}

// imageVolumes returns the paths that the service's image declares.
func (s *service) imageVolumes() (targets []string) {
	for _, declared := range s.image.Volumes {
		targets = append(targets, path.Join("/", declared))
	}
	return targets
}

// keepsWritesAt reports whether the innermost mount around a path is writable, and outlives the pod.
func (s *service) keepsWritesAt(target string) bool {
	around, inUpload := s.mountAround(target)
	return !inUpload && !around.ReadOnly && storageAt(&s.pod.Spec, around.MountPath).volume != ""
}
