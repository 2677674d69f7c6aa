package recovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"shoal/consensus/store"
	"shoal/internal/rules/guest"
	"shoal/peer/backup/manifest"
	"shoal/peer/pki"
	"shoal/peer/state/backupfile"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/imageapi"
	"shoal/peer/wire/storekey"
	"shoal/placement/replvol"
)

// Contents are the objects of a cluster backup that stand for data outside it.
type Contents struct {
	Head   backupfile.Head
	Ranges []netip.Prefix
	Nodes  []backupplan.FormerNode
	// Volumes are the bound claims, and the volumes that were retained without one.
	Volumes []backupplan.Item
	Images  []imageapi.Listed
	// CronJobs are those that are not suspended, as NAMESPACE/NAME.
	CronJobs []string
}

type objects struct {
	manifest.Objects
	nodes      []backupplan.FormerNode
	replicated []*replvol.Record
	images     []imageapi.Image
	tags       []imageapi.Tag
	cronJobs   []string
	second     records.Second
}

// ReadContents reads a whole cluster backup.
func ReadContents(file io.ReadSeeker, key backupfile.Key) (*Contents, error) {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("read the backup: %w", err)
	}
	reader, err := backupfile.NewReader(file, key)
	if err != nil {
		return nil, err
	}
	var cluster pki.Cluster
	if err := json.Unmarshal(reader.Secrets(), &cluster); err != nil {
		return nil, fmt.Errorf("%w: %w", backupfile.ErrDamaged, err)
	}
	var found objects
	for {
		_, kvs, err := reader.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		for _, kv := range kvs {
			if err := found.add(kv); err != nil {
				return nil, fmt.Errorf("%w: %s: %w", backupfile.ErrDamaged, kv.Key, err)
			}
		}
	}
	ranges := []netip.Prefix{cluster.ClusterCIDR, cluster.ServiceCIDR}
	if found.second.IsValid() {
		ranges = append(ranges, found.second.Pods, found.second.Services)
	}
	return &Contents{
		Head: reader.Head(), Ranges: ranges, Nodes: found.nodes, Volumes: found.volumes(),
		Images: imageapi.List(found.images, found.tags), CronJobs: found.cronJobs,
	}, nil
}

const (
	claimKeys       = feed.Registry + "persistentvolumeclaims/"
	cronJobKeys     = feed.Registry + "cronjobs/"
	deploymentKeys  = feed.Registry + "deployments/"
	statefulSetKeys = feed.Registry + "statefulsets/"
	registryKeys    = feed.Registry + imageapi.Group + "/"
)

func (o *objects) add(kv store.KV) error {
	below := func(prefix string) bool { return strings.HasPrefix(kv.Key, prefix) }
	switch {
	case below(registryKeys + imageapi.Images + "/"):
		o.images = append(o.images, imageapi.Image{})
		return json.Unmarshal(kv.Value, &o.images[len(o.images)-1])
	case below(registryKeys + imageapi.Tags + "/"):
		o.tags = append(o.tags, imageapi.Tag{})
		return json.Unmarshal(kv.Value, &o.tags[len(o.tags)-1])
	case kv.Key == storekey.IPv6:
		return json.Unmarshal(kv.Value, &o.second)
	case below(storekey.Volumes):
		record := &replvol.Record{Name: strings.TrimPrefix(kv.Key, storekey.Volumes)}
		o.replicated = append(o.replicated, record)
		return json.Unmarshal(kv.Value, record)
	case !slices.ContainsFunc([]string{claimKeys, feed.Pods, cronJobKeys, deploymentKeys, statefulSetKeys, feed.Volumes, feed.Nodes}, below):
		return nil
	}
	object, err := feed.Decode(kv.Value, kv.Mod)
	o.NoteMounts(object)
	switch object := object.(type) {
	case *corev1.PersistentVolumeClaim:
		o.Claims = append(o.Claims, *object)
	case *corev1.PersistentVolume:
		o.Volumes = append(o.Volumes, *object)
	case *corev1.Pod:
		if slices.ContainsFunc(object.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil }) {
			o.Pods = append(o.Pods, *object)
		}
	case *corev1.Node:
		o.nodes = append(o.nodes, backupplan.FormerNode{Name: object.Name, Guest: guest.Is(object)})
	case *batchv1.CronJob:
		if !ptr.Deref(object.Spec.Suspend, false) {
			o.cronJobs = append(o.cronJobs, object.Namespace+"/"+object.Name)
		}
	}
	return err
}

func (o *objects) volumes() (items []backupplan.Item) {
	byName := map[string]*replvol.Record{}
	for _, r := range o.replicated {
		byName[r.Name] = r
	}
	for _, b := range slices.Concat(o.Inventory(func(name string) *replvol.Record { return byName[name] }, nil), o.Retained(), o.Mounts()) {
		items = append(items, b.Item)
		delete(byName, b.Volume)
	}
	for _, r := range o.replicated {
		if byName[r.Name] != nil && !r.Deleted && !r.Snapshot && !r.Backup.Off && r.Backup.File != "" && !o.IsMigrationCopy(r.Name) {
			items = append(items, backupplan.Item{Name: r.Claim + " (released)", Kind: backupplan.Replicated, Volume: r.Name, Released: true})
		}
	}
	return items
}
