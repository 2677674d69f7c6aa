// Package order sorts where time does not matter.
//
// The functions of package slices are compiled anew for each kind of struct, which adds 20 to 30 KB to the program each time. These share one
// sort, which is slower. Texts, numbers and pointers are better sorted by slices: the program has that code anyway.
package order

import "sort"

// By sorts a list. What compares as equal stays in its order.
func By[T any](list []T, compare func(a, b *T) int) {
	sort.SliceStable(list, func(i, j int) bool { return compare(&list[i], &list[j]) < 0 })
}

// Distinct sorts a list of which no two are equal, and is faster than By for a long one.
func Distinct[T any](list []T, compare func(a, b *T) int) {
	sort.Slice(list, func(i, j int) bool { return compare(&list[i], &list[j]) < 0 })
}
