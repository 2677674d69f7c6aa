package answer

import (
	"slices"
	"time"
)

// Differences compares two moments.
type Differences struct {
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
	// Items are the objects that people write, and Others counts by kind those that follow from them, such as pods.
	Items  []Difference   `json:"items"`
	Others map[string]int `json:"others"`
	// Note says that Since is later than requested, because the history starts there.
	Note string `json:"note,omitempty"`
}

// Difference is that of one object.
type Difference struct {
	About Ref `json:"about"`
	// Is is "new", "changed" or "gone".
	Is string `json:"is"`
	// By are the users who changed it meanwhile.
	By []string `json:"by,omitempty"`
	// Text is in the unified form; empty where the content is not kept.
	Text string `json:"text,omitempty"`
}

// CountUnauthored moves the objects that no user has written from Items to Others. A diff from the cluster's creation would otherwise print
// hundreds of built-in roles.
func (d *Differences) CountUnauthored() {
	d.Items = slices.DeleteFunc(d.Items, func(item Difference) bool {
		if len(item.By) == 0 {
			d.Others[item.About.Kind]++
		}
		return len(item.By) == 0
	})
}
