package capacity

import (
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// KeepTTL is how long a nomination lasts after the leader last renewed it.
const KeepTTL = 5 * time.Second

// Reservations returns a request for capacity for each pod of asking, followed by a nomination for each pod of keeping.
func Reservations(asking, keeping []*corev1.Pod) []Reservation {
	reservations := make([]Reservation, 0, len(asking)+len(keeping))
	for _, pod := range asking {
		reservations = append(reservations, ReservationOf(pod))
	}
	for _, pod := range keeping {
		kept := ReservationOf(pod)
		kept.Keep = true
		reservations = append(reservations, kept)
	}
	return reservations
}

// Releases returns reservations that cancel the grants of pods.
func Releases(pods []*corev1.Pod) []Reservation {
	var releases []Reservation
	for _, pod := range pods {
		releases = append(releases, Reservation{PodUID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Keep: true, Release: true})
	}
	return releases
}

// KeptAt is a nomination for capacity that other pods are vacating, with the times of its first and latest request. It is not a
// grant.
type KeptAt struct {
	Reservation Reservation
	Since, At   time.Time
}

// updateNominations drops expired nominations, and applies the nominations and releases among reservations.
func (load *Load) updateNominations(reservations []Reservation, now time.Time) {
	maps.DeleteFunc(load.Kept, func(_ types.UID, k KeptAt) bool { return now.Sub(k.At) >= KeepTTL })
	for _, c := range reservations {
		if _, runs := load.Running[c.PodUID]; runs || !c.Keep {
			continue
		}
		if c.Release {
			delete(load.Granted, c.PodUID)
			continue
		}
		k, again := load.Kept[c.PodUID]
		if !again {
			k.Since = now
		}
		k.Reservation = c
		k.At = now
		if load.Kept == nil {
			load.Kept = map[types.UID]KeptAt{}
		}
		load.Kept[c.PodUID] = k
	}
}

// nominatedAhead returns the nominations that c must leave capacity for: as in kube-scheduler, those of equal or higher priority.
// Among nominated pods of equal priority, the oldest nomination comes first.
func (load *Load) nominatedAhead(c Reservation, granted map[types.UID]GrantedAt) []Reservation {
	var before []Reservation
	own, keeps := load.Kept[c.PodUID]
	for uid, k := range load.Kept {
		_, has := granted[uid]
		if has || uid == c.PodUID || k.Reservation.Priority < c.Priority {
			continue
		}
		first := own.Since.Before(k.Since) || own.Since.Equal(k.Since) && c.PodUID < uid
		if k.Reservation.Priority > c.Priority || !keeps || !first {
			before = append(before, k.Reservation)
		}
	}
	return before
}

// refusalsBeside is like refusals, but counts the other reservations as granted.
func refusalsBeside(others []Reservation, capacity Capacity, used corev1.ResourceList, ports map[HostPort]int, c Reservation) []string {
	if len(others) == 0 {
		return nil
	}
	used = used.DeepCopy()
	ports = maps.Clone(ports)
	if used == nil {
		used = corev1.ResourceList{}
	}
	for _, other := range others {
		addRequests(used, other.Requests)
		for _, p := range other.HostPorts {
			ports[p]++
		}
	}
	return refusals(capacity, used, ports, c)
}
