package diagnose

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"shoal/consensus/store"
	"shoal/peer/state/history"
)

// derived are kinds whose objects follow from others, also where they name no owner.
var derived = []string{"Endpoints", "EndpointSlice", "IPAddress", "ControllerRevision"}

// Compare tells what differs between two states, of what a user may see. noted are the changes between them.
func Compare(before, after []store.KV, noted []history.Change, may May) *Differences {
	pairs := map[string][2]*store.KV{}
	for side, list := range [][]store.KV{before, after} {
		for i := range list {
			pair := pairs[list[i].Key]
			pair[side] = &list[i]
			pairs[list[i].Key] = pair
		}
	}
	authors := map[string][]string{}
	for _, c := range noted {
		if c.By != "" && !slices.Contains(authors[c.Key], c.By) {
			authors[c.Key] = append(authors[c.Key], c.By)
		}
	}
	out := &Differences{Items: []Difference{}, Others: map[string]int{}}
	for _, key := range slices.Sorted(maps.Keys(pairs)) {
		pair, d := pairs[key], Difference{Is: "changed", By: authors[key]}
		switch {
		case pair[0] == nil:
			d.Is = "new"
		case pair[1] == nil:
			d.Is = "gone"
		case pair[0].Mod == pair[1].Mod:
			continue
		}
		v, known := identify(key, cmp.Or(pair[1], pair[0]).Value)
		if !known || v.Kind == "Event" || !may(v.resource.GroupResource(), v.Namespace) {
			continue
		}
		var contents [2]map[string]any
		for side, kv := range pair {
			if kv != nil {
				contents[side], _ = written(kv.Value) // what cannot be read is named all the same
			}
		}
		owned := text(contents[0], "metadata", "ownerReferences")+text(contents[1], "metadata", "ownerReferences") != ""
		switch {
		case contents[0] != nil && reflect.DeepEqual(contents[0], contents[1]):
		case owned || slices.Contains(derived, v.Kind):
			out.Others[v.Kind]++
		default:
			d.About, d.Text = v.Ref, difference(contents[0], contents[1])
			out.Items = append(out.Items, d)
		}
	}
	return out
}
