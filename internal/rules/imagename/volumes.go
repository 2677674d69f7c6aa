package imagename

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"

	"github.com/distribution/reference"
)

// VolumesAnnotation is on a Node, with the [Volumes] of its images. A client cannot inspect an image that only the nodes have.
const VolumesAnnotation = "shoal.io/image-volumes"

// maxVolumesSize bounds the keys and paths of VolumesAnnotation, in bytes.
const maxVolumesSize = 16 << 10

// Volumes has the paths that images declare with VOLUME. Its keys are hashes, because every user who may deploy reads it, and the name of
// an image may be private.
type Volumes map[string][]string

func volumesKey(ref string) string {
	if named, err := reference.ParseDockerRef(ref); err == nil {
		ref = named.String()
	}
	sum := sha256.Sum256([]byte(ref))
	return hex.EncodeToString(sum[:8])
}

// Add records the paths of an image under one of its names. Images of the cluster's registry can be inspected, and are left out.
func (v Volumes) Add(ref string, paths []string) {
	if len(paths) > 0 && !IsLocal(ref) {
		v[volumesKey(ref)] = paths
	}
}

// Of returns the paths of an image.
func (v Volumes) Of(ref string) []string { return v[volumesKey(ref)] }

// String returns the value of VolumesAnnotation, which is "" without images. If not all images fit, those with the longest paths are left out.
func (v Volumes) String() string {
	size := func(key string) int {
		entry, _ := json.Marshal(Volumes{key: v[key]}) // it has only strings
		return len(entry)
	}
	keys := slices.Sorted(maps.Keys(v))
	slices.SortStableFunc(keys, func(a, b string) int { return size(a) - size(b) })
	fitting, total := Volumes{}, 0
	for _, key := range keys {
		total += size(key)
		if total <= maxVolumesSize {
			fitting[key] = v[key]
		}
	}
	if len(fitting) == 0 {
		return ""
	}
	text, _ := json.Marshal(fitting)
	return string(text)
}

// ParseVolumes reads VolumesAnnotation. An invalid value has no images.
func ParseVolumes(text string) (volumes Volumes) {
	if json.Unmarshal([]byte(text), &volumes) != nil {
		return nil
	}
	return volumes
}
