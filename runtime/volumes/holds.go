package volumes

import (
	"fmt"
	"sync"
)

// Holds keeps the pods of a node from starting on PersistentVolumes. A hold ends with the process, so none is ever left behind. The zero value
// is ready for use, and nil holds nothing.
type Holds struct{ reasons sync.Map }

// Take holds a volume until release is called. reason completes "the volume is", and is the error while another caller holds the volume.
func (h *Holds) Take(volume, reason string) (release func(), err error) {
	if other, held := h.reasons.LoadOrStore(volume, reason); held {
		return nil, fmt.Errorf("the volume is %s", other)
	}
	return func() { h.reasons.Delete(volume) }, nil
}

func (h *Holds) check(volume string) error {
	if h != nil {
		if reason, held := h.reasons.Load(volume); held {
			return fmt.Errorf("persistentvolume %q is %s", volume, reason)
		}
	}
	return nil
}
