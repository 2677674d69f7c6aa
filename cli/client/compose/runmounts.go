package compose

import (
	"cmp"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/podexec"
	"shoal/internal/warning"
)

// Copy is a local path that the client copies into a one-off pod before the command starts, and back unless it is read-only.
type Copy struct {
	// Remote is the path in the pod's idle containers.
	Local, Remote string
	ReadOnly      bool
}

// addMounts applies `run --volume`. A volume and a path that the project stores in a claim mount that claim. Any other local path is copied.
func (o *OneOff) addMounts() error {
	var holder corev1.Container
	for i, v := range o.options.Mounts {
		mount := corev1.VolumeMount{Name: fmt.Sprint("run-", i), MountPath: path.Clean(v.Target), ReadOnly: v.ReadOnly}
		switch {
		case v.Source == "":
			o.addMount(mount, emptyDir)
		case v.Type == types.VolumeTypeVolume:
			claim := o.claimOfVolume(v.Source)
			if claim == nil {
				return fmt.Errorf("--volume %s: there is no such volume; a volume exists once a service that mounts it was deployed", v.Source)
			}
			if claim.Annotations[SourceAnnotation] != "" {
				mount.SubPath = dataDir
			}
			o.addMount(mount, claimSource(claim.Name))
		case IsDockerSocket(v.Source):
			return fmt.Errorf("--volume %s: nodes do not run Docker", v.Source)
		case !o.mountStoredPaths(mount, filepath.ToSlash(v.Source)):
			mount.SubPath = dataDir
			o.addMount(mount, emptyDir)
			holder.VolumeMounts = append(holder.VolumeMounts, corev1.VolumeMount{Name: mount.Name, MountPath: "/." + mount.Name})
			o.Copies = append(o.Copies, Copy{Local: v.Source, Remote: path.Join("/."+mount.Name, dataDir), ReadOnly: v.ReadOnly})
		}
	}
	if len(o.Copies) == 0 {
		return nil
	}
	spec := &o.Pod.Spec
	slices.SortStableFunc(spec.Containers[0].VolumeMounts, func(a, b corev1.VolumeMount) int { return cmp.Compare(a.MountPath, b.MountPath) })
	holder.Image = spec.Containers[0].Image
	holder.ImagePullPolicy = spec.Containers[0].ImagePullPolicy
	holder.SecurityContext = spec.Containers[0].SecurityContext
	holder.Command = []string{podexec.Idle}
	holder.Name = "copy-in-" + o.options.ID
	spec.InitContainers = slices.Insert(spec.InitContainers, 0, holder)
	if slices.ContainsFunc(o.Copies, func(c Copy) bool { return !c.ReadOnly }) {
		holder.Name = "copy-back-" + o.options.ID
		spec.Containers = slices.Insert(spec.Containers, 1, holder)
	}
	return nil
}

// addMount replaces the service's mount at the same path. A claim is only one volume of a pod, however often it is mounted.
func (o *OneOff) addMount(mount corev1.VolumeMount, source corev1.VolumeSource) {
	spec := &o.Pod.Spec
	if i := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && source.PersistentVolumeClaim != nil && *v.PersistentVolumeClaim == *source.PersistentVolumeClaim
	}); i >= 0 {
		mount.Name = spec.Volumes[i].Name
	} else {
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: mount.Name, VolumeSource: source})
	}
	mounts := slices.DeleteFunc(spec.Containers[0].VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == mount.MountPath })
	spec.Containers[0].VolumeMounts = append(mounts, mount)
}

// claimOfVolume finds a volume by its key in the file, or by its name in Docker.
func (o *OneOff) claimOfVolume(name string) *corev1.PersistentVolumeClaim {
	candidates := []string{name}
	if files := o.options.Files; files != nil {
		candidates = []string{name, strings.TrimPrefix(name, files.Name+"_")}
		if volume, declared := files.Volumes[name]; declared && (bool(volume.External) || volume.Name != files.Name+"_"+name) {
			candidates = []string{volume.Name}
		}
	}
	for _, candidate := range candidates {
		if i := slices.IndexFunc(o.options.Claims, func(c corev1.PersistentVolumeClaim) bool { return c.Name == Name(candidate) }); i >= 0 {
			return &o.options.Claims[i]
		}
	}
	return nil
}

// mountStoredPaths mounts the claims that store a local path or something below it, where the local files would be stale. It reports whether
// a claim stores the whole path.
func (o *OneOff) mountStoredPaths(mount corev1.VolumeMount, source string) (isStored bool) {
	if o.options.Files == nil {
		return false
	}
	c, innermost := &converter{Input: Input{Project: o.options.Files}}, ""
	for i, claim := range o.options.Claims {
		name, isPath := strings.CutPrefix(claim.Annotations[SourceAnnotation], pathPrefix)
		if !isPath || claim.Labels[ProjectLabel] != o.Pod.Labels[ProjectLabel] {
			continue
		}
		stored, root := mount, c.locate(name)
		stored.Name = fmt.Sprint(mount.Name, "-", i)
		if below, isBelow := cutDir(source, root); isBelow && len(root) > len(innermost) {
			innermost = root
			stored.SubPath = path.Join(dataDir, below)
		} else if below, isBelow := cutDir(root, source); isBelow {
			stored.MountPath = path.Join(mount.MountPath, below)
			stored.SubPath = dataDir
		} else {
			continue
		}
		o.addMount(stored, claimSource(claim.Name))
		o.Warnings = append(o.Warnings, warning.Surprise.Textf("%s shows %s from the claim %s, not the files on this machine", stored.MountPath, name,
			claim.Name))
	}
	return innermost != ""
}
