// Package longhorn lets Longhorn's StorageClasses provision replicated volumes. It is pure.
//
// An adopted class keeps its provisioner and parameters, so a GitOps tool sees no drift. It only gets a label.
package longhorn

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	storagev1 "k8s.io/api/storage/v1"

	"shoal/internal/warning"
)

const (
	// Provisioner is the name of Longhorn's CSI driver.
	Provisioner = "driver.longhorn.io"
	// Class is the StorageClass that Longhorn's chart creates. In the setting storage-classes, the name adopts all classes of Provisioner.
	Class = "longhorn"
	// Label marks an adopted class. It also marks the CSIDriver object named Provisioner, which records the adoption.
	Label = "shoal.io/replicated"
	// DefaultReplicas is Longhorn's default.
	DefaultReplicas = "3"

	maxReplicas     = 3
	csiPrefix       = "csi.storage.k8s.io/"
	secretName      = csiPrefix + "node-stage-secret-name"
	secretNamespace = csiPrefix + "node-stage-secret-namespace"
)

// IsAdopted reports whether a class has Longhorn's provisioner, and gets replicated volumes.
func IsAdopted(class *storagev1.StorageClass) bool {
	return class.Provisioner == Provisioner && class.Labels[Label] == "true"
}

// unsupported describes a parameter that replicated volumes lack.
type unsupported struct {
	// satisfied are the values that ask for nothing, or for what replicated volumes do anyway. "ignored" means Longhorn's global setting.
	satisfied string
	instead   string
}

const (
	noTags       = "replicas go into the data directory of any node; restrict the nodes with allowedTopologies"
	ownBackups   = "the setting backup-to backs up all volumes"
	oneNode      = "a volume is mounted on one node at a time"
	ownEngine    = "it tunes Longhorn's engine"
	separateNode = "each replica is on another node, and if possible in another zone"
)

// The names and values are from https://longhorn.io/docs/1.9.0/references/storage-class-parameters/.
var ignorable = map[string]unsupported{
	"staleReplicaTimeout":         {"", "the setting replace-after says when a lost replica is rebuilt"},
	"dataLocality":                {"disabled best-effort", "a pod runs on a node with a replica, but the replica can move"},
	"replicaAutoBalance":          {"ignored disabled", "existing replicas do not move to a new node by themselves"},
	"replicaSoftAntiAffinity":     {"ignored disabled", separateNode},
	"replicaZoneSoftAntiAffinity": {"ignored enabled", separateNode},
	"replicaDiskSoftAntiAffinity": {"ignored enabled disabled", separateNode},
	"diskSelector":                {"", noTags},
	"nodeSelector":                {"", noTags},
	"recurringJobSelector":        {"[]", ownBackups},
	"recurringJobs":               {"[]", ownBackups},
	"backupTargetName":            {"default", ownBackups},
	"migratable":                  {"false", oneNode},
	"nfsOptions":                  {"", oneNode},
	"mkfsParams":                  {"", "the file system is created with fixed options"},
	"dataEngine":                  {"v1", ownEngine},
	"disableRevisionCounter":      {"true false", ownEngine},
	"unmapMarkSnapChainRemoved":   {"ignored disabled", ownEngine},
	"freezeFilesystemForSnapshot": {"ignored", ownEngine},
}

// Translate returns the parameters of a replicated class that mean the same as those of a Longhorn class, and a warning for each parameter that
// has no effect. It returns an error if a volume would have other content, fewer replicas or less encryption than the class promises.
func Translate(given map[string]string) (parameters map[string]string, warnings []string, err error) {
	parameters = map[string]string{"copies": DefaultReplicas}
	for _, key := range slices.Sorted(maps.Keys(given)) {
		value := strings.TrimSpace(given[key])
		switch {
		case value == "":
		case key == "numberOfReplicas":
			parameters["copies"], err = replicas(value)
		case key == "fsType", key == csiPrefix+"fstype":
			parameters[key] = value
			if value != "ext4" && value != "xfs" {
				err = fmt.Errorf("the parameter %s is ext4 or xfs, not %.100q", key, value)
			}
		case key == "fromBackup", key == "dataSource", strings.HasPrefix(key, "backingImage"):
			err = fmt.Errorf("the parameter %.100s is not supported, so its volumes would be empty: remove it, and use `peer volume import`", key)
		case key == "encrypted", strings.HasPrefix(key, csiPrefix) && strings.Contains(key, "-secret-name"): // see encrypt
		case !slices.Contains(strings.Fields(ignorable[key].satisfied), value):
			why := cmp.Or(ignorable[key].instead, "replicated volumes have no such parameter")
			warnings = append(warnings, warning.Ignored.Textf("the parameter %.100q has no effect: %s", key, why))
		}
		if err != nil {
			return nil, nil, err
		}
	}
	if err := encrypt(given, parameters); err != nil {
		return nil, nil, err
	}
	if parameters[secretName] != "" {
		warnings = append(warnings,
			warning.Unavailable.Textf("the CRYPTO_ keys of the encryption Secret have no effect: the Secret needs the key passphrase"))
	}
	return parameters, warnings, nil
}

func replicas(value string) (string, error) {
	switch n, err := strconv.Atoi(value); {
	case err != nil || n < 0 || n > maxReplicas:
		return "", fmt.Errorf("the parameter numberOfReplicas is 1, 2 or 3, not %.100q", value)
	case n == 0: // asks Longhorn for its default
		return DefaultReplicas, nil
	default:
		return strconv.Itoa(n), nil
	}
}

// encrypt adds the Secret of an encrypted class to parameters. Longhorn's classes name that Secret for several CSI calls, and one is enough.
func encrypt(given, parameters map[string]string) error {
	value := cmp.Or(strings.TrimSpace(given["encrypted"]), "false")
	encrypted, err := strconv.ParseBool(value)
	if err != nil {
		return fmt.Errorf("the parameter encrypted is true or false, not %.100q", value)
	}
	if !encrypted {
		return nil
	}
	for _, key := range []string{secretName, secretNamespace} {
		parameters[key] = strings.TrimSpace(given[key])
		if parameters[key] == "" {
			return fmt.Errorf("the parameter encrypted needs %s", key)
		}
	}
	return nil
}
