package compose

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
)

// UploadedFile is the only entry at the top of an Upload's image. With ReadableModes, the files of a directory are at the top instead.
const UploadedFile = annotations.SyncEntry

// Modes says which owners and modes the files of an Upload get.
type Modes int

// The choices.
const (
	// ReadableModes gives the files to root, and lets every user read them.
	ReadableModes Modes = iota
	// WritableModes also lets every user write to them. For files such as my.cnf the node narrows that, by delivery.WritersAnnotation.
	WritableModes
	// PreserveModes keeps what Project.Owners makes of the local owners and modes.
	PreserveModes
)

// Upload is a local file or directory that pods get as an image volume.
type Upload struct {
	// Name is a DNS label that is unique in the project.
	Name string
	// Source is a key of Project.Paths.
	Source string
	Modes  Modes
	// Omit lists relative paths that are left out, beside those that Path.Omits names.
	Omit []string
	// MountPoints are relative paths that must exist in the image, because nothing can be created in a read-only mount. Directories end in "/".
	MountPoints []string
}

// Owners relates the owners of local files to those in containers.
type Owners struct {
	// Checkout is the owner and mode of the Compose file on this machine. Deployed is the owner that its user's files get in containers.
	Checkout, Deployed annotations.Owner
}

// HasOpenUmask reports whether the checkout was created with the umask 000, as by GitLab's runner. A Compose file with the mode 0777 is no
// evidence: it comes from `chmod -R 777` or from a shared directory of Windows, whose containers may need to write.
func (o *Owners) HasOpenUmask() bool { return o != nil && o.Checkout.Mode == 0o666 }

// Map returns the owner and mode of a local file in a container. A checkout by another user, or with the umask 002 or 000, gives the same result.
// The nil value stands for a machine without Linux's owners, and returns nil.
func (o *Owners) Map(local annotations.Owner) *annotations.Owner {
	const groupWrite = 0o020
	if o == nil {
		return nil
	}
	if local.UID == o.Checkout.UID {
		local.UID = o.Deployed.UID
		if o.HasOpenUmask() && local.Mode&0o022 == 0o022 {
			local.Mode &^= 0o022
		}
	}
	if local.GID == o.Checkout.GID {
		local.GID = o.Deployed.GID
		if local.Mode&0o002 == 0 {
			local.Mode &^= o.Checkout.Mode & groupWrite
		}
	}
	return &local
}

// addUpload names an upload, adds it once, and returns the reference of its image.
func (c *converter) addUpload(upload Upload) string {
	name := c.Project.Paths[upload.Source].Name
	identity := []any{name, upload.MountPoints}
	if upload.Modes != ReadableModes || len(upload.Omit) > 0 {
		identity = append(identity, upload.Modes, upload.Omit)
	}
	upload.Name = withHash(Name("files-"+name), hash(nil, identity)[:6])
	if !slices.ContainsFunc(c.result.Uploads, func(u Upload) bool { return u.Name == upload.Name }) {
		c.result.Uploads = append(c.result.Uploads, upload)
	}
	return cmp.Or(c.Uploads[upload.Name], upload.Name)
}

// mountUploads mounts read-only directories and large files as image volumes.
func (c *converter) mountUploads(s *service) {
	targets := map[string]bool{} // whether the mount is a file
	for _, mount := range s.container.VolumeMounts {
		targets[mount.MountPath] = slices.Contains(s.files, mount.MountPath) ||
			slices.ContainsFunc(s.pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name && v.Secret != nil })
	}
	for _, v := range s.uploads {
		targets[v.Target] = c.Project.Paths[v.Source].Kind == File
	}
	for _, v := range s.uploads {
		local := c.Project.Paths[v.Source]
		upload := Upload{Source: v.Source}
		if !s.mustStayCopy(v) {
			upload.Omit = c.storedElsewhere(local.Name)
		}
		if c.Project.Owners != nil && !s.copiesAsBefore(v) {
			upload.Modes = PreserveModes
		}
		for _, target := range sortedKeys(targets) {
			if below, nested := strings.CutPrefix(target, strings.TrimSuffix(v.Target, "/")+"/"); nested && targets[target] {
				upload.MountPoints = append(upload.MountPoints, below)
			} else if nested && below != "" {
				upload.MountPoints = append(upload.MountPoints, below+"/")
			}
		}
		subPath := ""
		if local.Kind == File || upload.Modes != ReadableModes {
			subPath = UploadedFile
		}
		s.mountImage(local.Name, c.addUpload(upload), v.Target, subPath)
	}
}
