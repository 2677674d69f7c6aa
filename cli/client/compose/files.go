package compose

import (
	"bytes"
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

// contentKey is the key of a Secret that holds one file.
const contentKey = annotations.SyncEntry

// fileMode lets every user read a file, because the container's user is not its owner.
func fileMode(local Path) int32 {
	if local.Executable {
		return 0o555
	}
	return 0o444
}

// IsCRLFScript reports whether a file begins with a #! line that ends in CR. Linux takes the CR for part of the interpreter's name.
func IsCRLFScript(content []byte) bool {
	line, _, _ := bytes.Cut(content, []byte("\n"))
	return bytes.HasPrefix(line, []byte("#!")) && bytes.HasSuffix(line, []byte("\r"))
}

func (c *converter) warnOfCRLF(key, name string) {
	c.warn(warning.Unavailable, key, `%s has CRLF line endings, so running it fails with "no such file or directory": save it with LF`, name)
}

func (c *converter) mountContent(s *service, source, name string, content []byte, target string, mode int32) {
	if IsCRLFScript(content) {
		c.warnOfCRLF(source, name)
	}
	secret := c.addSecret(source, nil, name, map[string][]byte{contentKey: append([]byte{}, content...)})
	s.mountSecretKey(name, secret, contentKey, target, mode)
}

// mountSecretKey mounts a single file, which leaves the other files of its directory visible.
func (s *service) mountSecretKey(hint, secret, key, target string, mode int32) {
	source := corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{
		SecretName: secret, DefaultMode: &mode,
		Items: []corev1.KeyToPath{{Key: key, Path: key}}, // a missing key then stops the pod, instead of mounting an empty directory
	}}
	s.mount(hint, source, corev1.VolumeMount{MountPath: target, SubPath: key, ReadOnly: true})
}

// mountFileObject mounts a secret or a config. section is "secrets" or "configs".
func (c *converter) mountFileObject(s *service, section string, use types.FileReferenceConfig, object types.FileObjectConfig) {
	key := section + "." + use.Source
	target := cmp.Or(use.Target, use.Source)
	if section == "secrets" && !path.IsAbs(target) {
		target = path.Join("/run/secrets", target)
	}
	target = path.Join("/", target)
	local := c.Project.Paths[object.File]
	mode := fileMode(local)
	if use.Mode != nil {
		mode = int32(*use.Mode & 0o555)
	}
	if strings.Trim(use.UID+use.GID, "0") != "" {
		widened := mode | mode>>3 | mode>>6
		// Docker Compose mounts a file as it is, and applies these keys only to what it writes itself.
		isFile := object.File != "" || bool(object.External) || object.Environment == variables.OfSecret(use.Source)
		if mode&0o004 == 0 && !isFile {
			c.refuse(s.key(section), fmt.Sprintf("write `mode: %#o`, with which every user of the container can read it", widened),
				"%s cannot be kept from other users, because uid and gid have no equivalent and the file belongs to root", target)
		} else {
			c.warn(warning.Ignored, s.key(section), "uid and gid are ignored: %s belongs to root, and every user of the container can read it",
				target)
		}
		mode = widened
	}
	_, isSet := c.Project.Environment[object.Environment]
	switch {
	case bool(object.External):
		name := Name(object.Name)
		s.mountSecretKey(use.Source, name, c.externalKey(key, name, object.Name), target, mode)
	case object.Environment != "" && !isSet && object.Content == "":
		c.refuse(key, "set it in the shell or in .env", "the variable %s is not set", object.Environment)
	case object.File == "":
		c.mountContent(s, key, use.Source, []byte(object.Content), target, mode)
	case local.Kind == Missing && section == "secrets":
		c.refuse(key, "create the file, or run `peer env import "+local.Name+"` where it is", "%s does not exist", local.Name)
	case local.Kind == Missing:
		c.refuse(key, "create the file", "%s does not exist", local.Name)
	case local.Kind != File:
		c.refuse(key, "name a readable file", "%s %s", local.Name, cmp.Or(local.Problem, "is a directory"))
	case local.Size > MaxSecretSize:
		c.refuse(key, "mount the file in volumes", "%s has more than %d KiB", local.Name, MaxSecretSize>>10)
	default:
		c.markLocal(s, target)
		c.mountContent(s, key, use.Source, local.Content, target, mode)
	}
}

// externalKey returns the key of an existing Secret that holds a file: the key with the Compose name, or the only key.
func (c *converter) externalKey(key, secret, name string) string {
	keys, exists := c.Cluster.Secrets[secret]
	switch {
	case c.Cluster.Secrets == nil || slices.Contains(keys, name):
	case len(keys) == 1:
		return keys[0]
	case exists:
		c.refuse(key, "add that key", "the Secret %s has no key %s", secret, name)
	default:
		c.refuse(key, "create it in the project's namespace: peer create secret generic "+secret+" --from-file="+name+"=FILE",
			"the Secret %s does not exist", secret)
	}
	return name
}

// ExternalSecrets returns the names of the existing Secrets that a project's external secrets and configs stand for.
func ExternalSecrets(project *Project) []string {
	var names []string
	for _, secret := range project.Secrets {
		if secret.External {
			names = append(names, Name(secret.Name))
		}
	}
	for _, config := range project.Configs {
		if config.External {
			names = append(names, Name(config.Name))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
