package census

import (
	"reflect"
	"strings"
	"sync"
	"unsafe"
)

// Heap counts the values that are reachable from some pointers: the entries of maps, slices and channels by the field that holds them,
// and the nodes of linked lists and trees by their type. It does not enter the types that skip accepts, and cannot see into closures or
// onto stacks.
//
// The content of a general-purpose container counts for the field that holds the container, so that a Bound excuses only that owner.
//
// Nothing may write to the values that it reads. In a synctest bubble, call it after synctest.Wait.
func (c Counts) Heap(skip func(reflect.Type) bool, roots ...any) {
	w := &walker{counts: c, skip: skip, seen: map[visit]bool{}, names: map[reflect.Type][]string{}, nodes: map[reflect.Type]bool{}}
	for _, root := range roots {
		w.queue = append(w.queue, located{reflect.ValueOf(root), "root"})
	}
	for len(w.queue) > 0 { // a queue, because linked lists are too long for recursion
		next := w.queue[len(w.queue)-1]
		w.queue = w.queue[:len(w.queue)-1]
		w.walk(next.value, next.field)
	}
}

// located is a value with the name of the field that leads to it.
type located struct {
	value reflect.Value
	field string
}

// visit has the type, because a struct and its first field have the same address.
type visit struct {
	address unsafe.Pointer
	of      reflect.Type
}

type walker struct {
	counts Counts
	skip   func(reflect.Type) bool
	seen   map[visit]bool
	names  map[reflect.Type][]string // of a struct's fields
	nodes  map[reflect.Type]bool     // the results of linked
	queue  []located
}

// first reports whether a pointer, map, slice or channel is met for the first time.
func (w *walker) first(v reflect.Value) bool {
	key := visit{v.UnsafePointer(), v.Type()}
	if v.IsNil() || w.seen[key] {
		return false
	}
	w.seen[key] = true
	return true
}

// linked reports whether a type is a struct that points to its own kind.
func (w *walker) linked(t reflect.Type) bool {
	linked, known := w.nodes[t]
	if !known && t.Kind() == reflect.Struct {
		for field := range t.Fields() {
			linked = linked || field.Type == reflect.PointerTo(t)
		}
		w.nodes[t] = linked
	}
	return linked
}

func (w *walker) walk(v reflect.Value, field string) {
	switch v.Kind() {
	case reflect.Interface:
		w.walk(v.Elem(), field)
	case reflect.Pointer:
		if !w.first(v) {
			return
		}
		if target := v.Type().Elem(); w.linked(target) && isContainer(target) {
			w.counts[field]++
		} else if w.linked(target) {
			w.counts["nodes of "+typeName(target)]++
		}
		w.queue = append(w.queue, located{v.Elem(), field})
	case reflect.Struct:
		w.walkStruct(v, field)
	case reflect.Map:
		if w.first(v) {
			w.counts[field] += v.Len()
			for entries := v.MapRange(); entries.Next(); {
				w.walk(entries.Key(), field)
				w.walk(entries.Value(), field)
			}
		}
	case reflect.Chan:
		if w.first(v) {
			w.counts[field] += v.Len()
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() != reflect.Uint8 && w.first(v) {
			w.counts[field] += v.Len()
			w.walkElements(v, field)
		}
	case reflect.Array:
		w.walkElements(v, field)
	}
}

func (w *walker) walkElements(v reflect.Value, field string) {
	if v.Type().Elem().Kind() <= reflect.Complex128 { // numbers lead nowhere
		return
	}
	for i := range v.Len() {
		w.walk(v.Index(i), field)
	}
}

func (w *walker) walkStruct(v reflect.Value, field string) {
	t := v.Type()
	switch {
	case t == reflect.TypeFor[sync.Map]() && v.CanAddr():
		for key, value := range (*sync.Map)(v.Addr().UnsafePointer()).Range {
			w.counts[field]++
			w.walk(reflect.ValueOf(key), field)
			w.walk(reflect.ValueOf(value), field)
		}
	case t.PkgPath() == "sync/atomic" && strings.HasPrefix(t.Name(), "Pointer["):
		// Its first field is a [0]*T, and its last the pointer.
		w.walk(reflect.NewAt(t.Field(0).Type.Elem().Elem(), v.Field(t.NumField()-1).UnsafePointer()), field)
	case t.PkgPath() == "sync", t.PkgPath() == "reflect", t.PkgPath() == "internal/abi", t.PkgPath() == "time", w.skip(t):
	case isContainer(t):
		for i := range t.NumField() {
			w.walk(v.Field(i), field)
		}
	default:
		if w.names[t] == nil {
			for field := range t.Fields() {
				w.names[t] = append(w.names[t], typeName(t)+"."+field.Name)
			}
		}
		for i, name := range w.names[t] {
			w.walk(v.Field(i), name)
		}
	}
}

func isContainer(t reflect.Type) bool {
	switch t.PkgPath() {
	case "container/list", "github.com/tidwall/btree", "k8s.io/apimachinery/pkg/util/cache", "k8s.io/utils/lru",
		"k8s.io/utils/internal/third_party/forked/golang/golang-lru":
		return true
	}
	return false
}

// typeName is a type's name with its import path, and without type arguments.
func typeName(t reflect.Type) string {
	name, _, _ := strings.Cut(t.Name(), "[")
	if name == "" {
		return "an unnamed struct"
	}
	return t.PkgPath() + "." + name
}
