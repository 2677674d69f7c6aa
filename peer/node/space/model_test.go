package space

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/diskspace"
	"shoal/peer/registry/retention"
	"shoal/peer/wire/imageapi"
)

const (
	mib = 1 << 20
	gib = 1 << 30
	day = 24 * time.Hour
)

// decisions are what the model feeds.
type decisions interface {
	Round(ctx context.Context) (evict bool, err error)
	Reserve(ctx context.Context, device uint64, bytes int64) error
	Pressure() bool
}

// model is a node with one disk and the default eviction threshold. It holds data, and decides nothing.
type model struct {
	t     *testing.T
	now   time.Time
	size  int64
	owner *Owner
	// decide is the owner. A test of the model itself puts other decisions here.
	decide decisions

	fixed       int64 // the OS, the peer, live volumes
	images      map[string]*Image
	needed      map[string]bool
	unreachable bool // the cluster's objects cannot be read
	scans       int  // calls of Needed
	fewInodes   func() bool
	paused      []string // namespaces
	registry    modelRegistry
	logs        files
	history     files
	backups     files
	kept        files // volumes that wait for `peer undo`

	// lag makes freed space invisible until the next round, as on btrfs and ZFS.
	lag    bool
	hidden int64
	events []string // reasons
}

func newModel(t *testing.T, size int64, thresholds diskspace.ImageThresholds) *model {
	m := &model{t: t, now: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC), size: size, images: map[string]*Image{}, needed: map[string]bool{}}
	m.registry = modelRegistry{model: m, layers: map[digest.Digest][]diskspace.Layer{}, unused: map[string]time.Time{}, blobs: map[string]int64{}}
	m.logs.model = m
	m.history.model = m
	m.restart(thresholds)
	return m
}

// restart replaces the owner, as a restart of the peer does.
func (m *model) restart(thresholds diskspace.ImageThresholds) {
	m.owner = New(Config{
		Disks: func() ([]Disk, error) { return []Disk{m.disk()}, nil }, Thresholds: thresholds, Now: func() time.Time { return m.now },
		Paused: func() []string { return m.paused },
		Event:  func(_, reason, _ string) { m.events = append(m.events, reason) }, Log: slog.New(slog.DiscardHandler),
	}, Stores{Images: m, Logs: &m.logs, KeptVolumes: m.keptVolumes})
	m.owner.Attach(&m.registry, &m.history)
	m.decide = m.owner
}

func (m *model) marks() diskspace.Marks { return diskspace.MarksFor(m.size, m.size/100*15) }

func (m *model) imageBytes() (bytes int64) {
	seen := map[string]bool{}
	for _, image := range m.images {
		for _, layer := range image.Layers {
			if !seen[layer.Key] {
				seen[layer.Key] = true
				bytes += layer.Bytes
			}
		}
	}
	return bytes
}

func (m *model) free() int64 {
	return m.size - m.fixed - m.imageBytes() - m.registry.bytes - m.logs.bytes - m.history.bytes - m.backups.bytes - m.kept.bytes
}

func (m *model) disk() Disk {
	return Disk{
		Path: "/var/lib/shoal", Usage: diskspace.Usage{Device: 1, Size: m.size, Free: m.free() - m.hidden}, Marks: m.marks(),
		FewInodes: m.fewInodes != nil && m.fewInodes(), Data: true, Images: true, Logs: true,
	}
}

func (m *model) hide(freed int64) {
	if m.lag {
		m.hidden += freed
	}
}

// leaveFree adds or removes fixed data until so many bytes are free.
func (m *model) leaveFree(bytes int64) { m.fixed += m.free() - bytes }

// addImage adds an unused image that shares no layer.
func (m *model) addImage(id string, bytes int64, pulled bool) {
	m.images[id] = &Image{ID: id, Name: id, Layers: []diskspace.Layer{{Key: id, Bytes: bytes}}, Pulled: pulled}
}

func (m *model) List(context.Context) (list []Image, _ error) {
	for _, image := range m.images {
		list = append(list, *image)
	}
	return list, nil
}

func (m *model) Needed(context.Context) (map[string]bool, error) {
	m.scans++
	if m.unreachable {
		return nil, errors.New("no quorum")
	}
	return m.needed, nil
}

func (m *model) Remove(_ context.Context, ids []string) ([]string, error) {
	before := m.free()
	for _, id := range ids {
		if m.images[id].InUse {
			m.t.Fatalf("image %s is removed while a pod uses it", id)
		}
		delete(m.images, id)
	}
	m.hide(m.free() - before)
	return ids, nil
}

// keptVolumes has all kept data as one volume.
func (m *model) keptVolumes(context.Context) []KeptVolume {
	if m.kept.bytes == 0 {
		return nil
	}
	return []KeptVolume{{Name: "pvc-1", Namespace: "shop", Bytes: m.kept.bytes}}
}

// round lets time pass and runs a round. The kept volumes that the node needs are deleted before the next one, as package reclaim does.
func (m *model) round(after time.Duration) (evict bool) {
	m.now = m.now.Add(after)
	m.hidden = 0
	if len(m.owner.NeededVolumes()) > 0 && !m.unreachable {
		m.kept.Shrink(m.kept.bytes)
	}
	evict, err := m.decide.Round(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	return evict
}

func (m *model) imageIDs() []string { return slices.Sorted(maps.Keys(m.images)) }

// files are data that ages, oldest first.
type files struct {
	model *model
	all   []file
	bytes int64
	lost  int64 // deleted by Shrink
}

type file struct {
	written time.Time
	bytes   int64
}

func (f *files) add(now time.Time, bytes int64) {
	f.all = append(f.all, file{now, bytes})
	f.bytes += bytes
}

// retain applies the data's own limits.
func (f *files) retain(oldest time.Time, budget int64) {
	for len(f.all) > 0 && (f.all[0].written.Before(oldest) || f.bytes > budget) {
		f.bytes -= f.all[0].bytes
		f.all = f.all[1:]
	}
}

func (f *files) Shrink(bytes int64) int64 {
	before := f.bytes
	f.retain(time.Time{}, before-bytes)
	f.lost += before - f.bytes
	if f.model != nil {
		f.model.hide(before - f.bytes)
	}
	return before - f.bytes
}

// modelRegistry holds blobs, and asks the real retention which images to delete.
type modelRegistry struct {
	model  *model
	images []imageapi.Image
	layers map[digest.Digest][]diskspace.Layer
	blobs  map[string]int64
	unused map[string]time.Time
	bytes  int64
}

func (r *modelRegistry) push(app string, number int, layers []diskspace.Layer) error {
	for _, layer := range layers {
		if r.blobs[layer.Key] == 0 {
			if err := r.model.decide.Reserve(r.model.t.Context(), 1, layer.Bytes); err != nil {
				return err
			}
			r.blobs[layer.Key] = layer.Bytes
			r.bytes += layer.Bytes
		}
		delete(r.unused, layer.Key)
	}
	spec := imageapi.ImageSpec{Repository: app, Pushed: metav1.NewMicroTime(r.model.now)}
	spec.Digest = digest.Digest(fmt.Sprintf("sha256:%064x", number))
	r.images = append(r.images, imageapi.Image{ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}, Spec: spec})
	r.layers[spec.Digest] = layers
	return nil
}

// collect deletes the images of a plan. Their blobs go after releasedGrace, and those that were unused before after grace.
func (r *modelRegistry) collect(plan [][]retention.Deletion, releasedGrace, grace time.Duration) (images int, bytes int64) {
	now, released := r.model.now, map[string]bool{}
	for _, step := range slices.Concat(plan...) {
		for _, layer := range r.layers[step.Image.Spec.Digest] {
			released[layer.Key] = true
		}
		delete(r.layers, step.Image.Spec.Digest)
		images++
	}
	r.images = slices.DeleteFunc(slices.Clone(r.images), func(i imageapi.Image) bool { return r.layers[i.Spec.Digest] == nil })
	for _, layers := range r.layers {
		for _, layer := range layers {
			delete(released, layer.Key)
		}
	}
	for key := range released {
		r.unused[key] = now
	}
	for key, since := range r.unused {
		if now.Sub(since) >= grace || released[key] && releasedGrace == 0 {
			bytes += r.blobs[key]
			delete(r.blobs, key)
			delete(r.unused, key)
		}
	}
	r.bytes -= bytes
	return images, bytes
}

func (r *modelRegistry) CollectNow(context.Context) (int, int64, error) {
	images, bytes := r.collect(retention.PlanEarly(r.images, nil, nil, r.model.now), 0, time.Hour)
	return images, bytes, nil
}

// life is what a cluster does to its disk.
type life struct {
	size, base, layer int64 // of the disk, and the compressed size of the shared and the new layer of a build
	pause             time.Duration
}

// live deploys three apps in turn, with logs, history, daily backups to the same disk and volumes that wait for undo. It returns the first
// thing that a user would call a fault.
func (m *model) live(l life, deploys int) error {
	m.fixed = m.size/4 + gib/2
	m.addImage("imported", m.size/200, false)
	m.addImage("of a stopped service", m.size/200, true)
	m.needed["of a stopped service"] = true
	budget := diskspace.Budget(diskspace.DefaultBudget, m.size)
	running := map[string]*Image{}
	var backedUp, collected, restarted time.Time
	for n := range deploys {
		fail := func(format string, args ...any) error {
			return fmt.Errorf("deploy %d, with %d images and %.2f %% free: %s", n, len(m.images), 100*float64(m.free())/float64(m.size),
				fmt.Sprintf(format, args...))
		}
		app := fmt.Sprint("app-", n%3)
		blobs := []diskspace.Layer{{Key: fmt.Sprint("base-", n/500), Bytes: l.base}, {Key: fmt.Sprint("build-", n), Bytes: l.layer}}
		if err := m.registry.push(app, n, blobs); err != nil {
			return fail("the push is refused: %v", err)
		}
		if m.free() < m.marks().Trim {
			return fail("an admitted push has crossed the mark for trimming")
		}
		image := &Image{ID: blobs[1].Key, Name: app, Layers: slices.Clone(blobs), InUse: true, Pulled: true}
		for _, blob := range blobs {
			image.Layers = append(image.Layers, diskspace.Layer{Key: "snapshot " + blob.Key, Bytes: blob.Bytes * 5 / 2})
		}
		m.images[image.ID] = image
		if old := running[app]; old != nil {
			old.InUse = false
		}
		running[app] = image

		m.logs.add(m.now, 20*mib)
		m.history.add(m.now, 4*mib)
		m.logs.retain(m.now.Add(-7*day), budget)
		m.history.retain(m.now.Add(-7*day), budget)
		m.kept.retain(m.now.Add(-7*day), m.size)
		if m.now.Sub(backedUp) >= day {
			backedUp = m.now
			if err := m.decide.Reserve(m.t.Context(), 1, m.size/50); err != nil {
				return fail("the backup is refused: %v", err)
			}
			m.backups.add(m.now, m.size/50)
			if m.free() < m.marks().Trim {
				return fail("an admitted backup has crossed the mark for trimming")
			}
			m.backups.retain(m.now.Add(-7*day), m.size)
			m.kept.add(m.now, m.size/500)
		}
		if m.now.Sub(collected) >= time.Hour {
			collected = m.now
			m.registry.collect(retention.Plan(m.registry.images, nil, nil, m.now), day, day)
		}
		if m.decide == decisions(m.owner) && m.now.Sub(restarted) >= 30*day {
			restarted = m.now
			m.restart(diskspace.ImageThresholds{})
		}

		evict := m.round(10 * time.Second)
		evict = m.round(l.pause-10*time.Second) || evict
		switch {
		case evict || m.decide.Pressure():
			return fail("the node has disk pressure")
		case m.logs.lost+m.history.lost+m.kept.lost > 0:
			return fail("%d bytes of logs, %d of history and %d of kept volumes are lost", m.logs.lost, m.history.lost, m.kept.lost)
		case m.images["imported"] == nil || m.images["of a stopped service"] == nil:
			return fail("an image is gone that cannot be pulled again")
		case l.pause > time.Hour && m.free() < m.marks().Alert:
			return fail("the disk alert fires")
		}
	}
	return nil
}

// TestDiskModel feeds the owner 10,000 deploys, which at ten a day take nearly three years.
func TestDiskModel(t *testing.T) {
	const tenADay = day / 10
	for name, c := range map[string]struct {
		life
		maxImages int
	}{
		"10 GiB":                {life{10 * gib, 60 * mib, 20 * mib, tenADay}, 60},
		"40 GiB":                {life{40 * gib, 300 * mib, 80 * mib, tenADay}, 70},
		"4 TB, large images":    {life{4e12, 20 * gib, 8 * gib, tenADay}, 70},
		"4 TB, small images":    {life{4e12, 60 * mib, 20 * mib, tenADay}, 150}, // a week, and another one after a restart
		"10 GiB, in a CI storm": {life{10 * gib, 60 * mib, 20 * mib, 20 * time.Second}, 80},
	} {
		t.Run(name, func(t *testing.T) {
			deploys := 10_000
			if c.pause < time.Hour {
				deploys = 1000
			}
			m := newModel(t, c.size, diskspace.ImageThresholds{})
			if err := m.live(c.life, deploys); err != nil {
				t.Fatal(err)
			}
			if len(m.images) > c.maxImages || len(m.owner.images) != len(m.images) {
				t.Errorf("the node has %d images, and the owner remembers %d", len(m.images), len(m.owner.images))
			}
			if !slices.Contains(m.events, ReasonImagesRemoved) {
				t.Error("no event says that images were removed")
			}
		})
	}
}

// neverCollects has the thresholds of the owner, but frees nothing.
type neverCollects struct{ *model }

func (neverCollects) Round(context.Context) (bool, error) { return false, nil }
func (neverCollects) Pressure() bool                      { return false }

func (n neverCollects) Reserve(_ context.Context, _ uint64, bytes int64) error {
	return n.disk().Admit(bytes, n.marks().Refuse)
}

func TestDiskModelFindsABlockingCache(t *testing.T) {
	m := newModel(t, 10*gib, diskspace.ImageThresholds{})
	m.decide = neverCollects{m}
	if err := m.live(life{10 * gib, 60 * mib, 20 * mib, day / 10}, 1000); err == nil {
		t.Error("the model accepts decisions that never remove an image")
	}
}
