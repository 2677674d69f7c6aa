package delivery

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Delivery is the last one to a path of a claim.
type Delivery struct {
	// Source is Use.Source, and Checkout that of the Offer.
	Source   string `json:"source"`
	Checkout string `json:"checkout,omitempty"`
	// Step has no order if the delivery is known only from a pod template.
	Step
	// Files are those of the source, and those that left it and were kept. They are nil if they are unknown.
	Files Inventory `json:"files"`
	// Partial says that Files lack those of the source. They are left from the delivery before an offer with unknown files.
	Partial bool `json:"partial,omitempty"`
	// Size is that of the Offer.
	Size int64 `json:"size,omitempty"`
}

// Complete reports whether the files of the source are recorded.
func (d Delivery) Complete() bool { return d.Files != nil && !d.Partial }

// Offer are the files that a release has for a path.
type Offer struct {
	// Files are nil if they are unknown. Nothing is deleted then.
	Files Inventory
	// Checkout identifies the project's directory on the sender's machine. A file that another directory lacks may never have been there.
	// It is empty if the files are those of an earlier revision.
	Checkout string
	// NoDelete leaves deletions to the next release.
	NoDelete bool
	// Mirror deletes a file that has left the checkout that delivered it, also without Git and beside files that a service wrote.
	Mirror bool
	// Revert and RevertTo are those of the Step.
	Revert   bool
	RevertTo int64
	// Guessed says that Git has failed, so the classes that it gave earlier stay.
	Guessed bool
	// Size is about what the files take in a volume, in bytes; 0 if that is unknown.
	Size int64
}

// Outcome says what becomes of the files that left the source.
type Outcome struct {
	Deleted, DeletedUnlessWritten, Kept Names
}

const (
	// listed is how many names a list has before directories replace them.
	listed = 100
	// maxListSize bounds a list of a Step, in bytes. All annotations of a pod may have 256 KiB.
	maxListSize = 16 << 10
)

// fate returns the list for a file that the offer lacks.
func (o *Outcome) fate(class Class, sameCheckout bool, offer Offer) *Names {
	switch {
	case class == Tracked, class == Unversioned && offer.Revert, class != Data && sameCheckout && offer.Mirror:
		return &o.Deleted
	case class == Unversioned, class == Untracked && sameCheckout:
		return &o.DeletedUnlessWritten
	}
	return &o.Kept
}

// next returns the delivery of an offer. It has the given order, unless it would change nothing in the volume.
func (d Delivery) next(source string, offer Offer, order int64) (Delivery, Outcome) {
	files, outcome := d.compare(offer)
	if source == d.Source && len(outcome.Deleted)+len(outcome.DeletedUnlessWritten) == 0 {
		if d.Order > 0 && !offer.NoDelete {
			d.Files = files // Git may say something else of them by now
			d.Partial = d.Partial && offer.Files == nil
		}
		return d, Outcome{}
	}
	next := Delivery{Source: source, Checkout: offer.Checkout, Files: files, Size: offer.Size}
	next.Step = Step{Order: order, Revert: offer.Revert, RevertTo: offer.RevertTo}
	next.Partial = offer.Files == nil && files != nil
	if offer.Checkout == "" {
		next.Checkout = d.Checkout
	}
	if offer.Files != nil {
		next.Delete = withPending(outcome.Deleted, d.Delete, files)
		next.DeleteUnlessWritten = withPending(outcome.DeletedUnlessWritten, d.DeleteUnlessWritten, files)
	}
	return next, outcome
}

// compare returns the next inventory, and decides on the files that the offer lacks.
func (d Delivery) compare(offer Offer) (Inventory, Outcome) {
	var outcome Outcome
	if offer.Files == nil {
		return d.Files, outcome
	}
	depth := min(d.Files.foldedAt(), offer.Files.foldedAt())
	before, files := d.Files.fold(depth), offer.Files.fold(depth)
	for _, name := range slices.Sorted(maps.Keys(before)) {
		was := before[name]
		is, present := files[name]
		switch {
		case present && is.Names == was.Names:
			if is.Class == Unversioned || offer.Guessed {
				files[name] = was
			}
		case offer.NoDelete:
			files[name] = was
		default:
			list := outcome.fate(was.Class, offer.Checkout == "" || offer.Checkout == d.Checkout, offer)
			*list = append(*list, name)
		}
	}
	outcome.shorten()
	for _, name := range outcome.Kept {
		files[name] = Entry{Class: Data, Names: files[name].Names}
	}
	return files, outcome
}

// shorten bounds the lists of deletions. What is still too long for a pod's annotation is kept.
func (o *Outcome) shorten() {
	deleted := collapse(o.Deleted, slices.Concat(o.DeletedUnlessWritten, o.Kept))
	if deleted.size() > maxListSize {
		o.Kept = append(o.Kept, o.Deleted...)
		deleted = nil
	}
	unlessWritten := collapse(o.DeletedUnlessWritten, o.Kept)
	if unlessWritten.size() > maxListSize {
		o.Kept = append(o.Kept, o.DeletedUnlessWritten...)
		unlessWritten = nil
	}
	o.Deleted = deleted
	o.DeletedUnlessWritten = unlessWritten
}

func (n Names) size() (bytes int) {
	for _, name := range n {
		bytes += len(name) + len(`"",`)
	}
	return bytes
}

// collapse shortens a long list: it replaces names by their directories, deepest first, but by none that has one of the others.
func collapse(names, others Names) Names {
	blocked, deepest := map[string]bool{}, 0
	for _, name := range others {
		for depth := range depthOf(name) + 1 {
			blocked[ancestor(name, depth)] = true
		}
	}
	for _, name := range names {
		deepest = max(deepest, depthOf(name))
	}
	names = slices.Clone(names)
	for depth := deepest - 1; depth >= 0 && len(names) > listed; depth-- {
		for i, name := range names {
			if dir := ancestor(name, depth); !blocked[dir] {
				names[i] = dir
			}
		}
		slices.Sort(names)
		names = slices.Compact(names)
	}
	return names
}

// withPending adds the deletions of the previous delivery, which no pod may have applied: the service was stopped, or the next release came first.
func withPending(names, previous Names, files Inventory) Names {
	names = slices.Clone(names)
	for _, name := range previous {
		_, returned := files[name]
		if strings.HasSuffix(name, "/") {
			for file := range files {
				returned = returned || covers(name, file)
			}
		}
		if !returned && len(names) < listed && !names.Cover(name) {
			names = append(names, name)
		}
	}
	return names
}

// namedKept is how many kept files a plan names.
const namedKept = 5

// Lines describes the outcome for a plan. dir is the path on the user's machine.
func (o Outcome) Lines(dir string) (deletions []string, kept string) {
	if len(o.Deleted) > 0 {
		deletions = append(deletions, "deletes from the volume: "+o.Deleted.list(dir)+" (except what a service has changed)")
	}
	if len(o.DeletedUnlessWritten) > 0 {
		deletions = append(deletions,
			fmt.Sprintf("deletes from the volume: %s (unless a service has written to %s)", o.DeletedUnlessWritten.list(dir), dir))
	}
	if len(o.Kept) == 0 {
		return deletions, ""
	}
	kept = "keeps in the volume, as data: " + o.Kept[:min(len(o.Kept), namedKept)].list(dir)
	if more := len(o.Kept) - namedKept; more > 0 {
		kept += fmt.Sprintf(", and %d more", more)
	}
	return deletions, kept
}

func (n Names) list(dir string) string {
	var items []string
	for _, name := range n {
		item := strings.TrimSuffix(dir+"/"+path.Clean(name), "/.")
		if strings.ContainsFunc(item, unicode.IsControl) {
			item = strconv.Quote(item)
		}
		if strings.HasSuffix(name, "/") {
			item = "the files that left " + item
		}
		items = append(items, item)
	}
	return strings.Join(items, ", ")
}
