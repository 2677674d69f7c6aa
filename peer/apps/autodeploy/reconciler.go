package autodeploy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"
)

// content is the kind of thing that a directory defines, either objects or Helm releases, with the operations to reconcile it.
type content interface {
	// read returns the entries that the directory defines now, in file name order. unread are the files that could not be read completely.
	read(root, dir string) (found []Entry, unread map[string]bool, problems []Problem, err error)
	// exists reports whether the entry exists in the cluster, regardless of its creator.
	exists(ctx context.Context, c *cluster, entry Entry) (bool, error)
	// apply creates or updates the entry in the cluster. It may record its result in *entry.
	apply(ctx context.Context, c *cluster, entry *Entry) error
	// remove deletes the entry from the cluster. A missing entry is not an error. It returns errKept for one that stays.
	remove(ctx context.Context, c *cluster, entry Entry) error
	// defersTo reports whether this peer defers to the peer of node, while that peer is up, for an entry that both define.
	defersTo(node string) bool
}

// reconciler reconciles the cluster with one directory.
type reconciler struct {
	*Folders
	dir     string
	content content

	mine    Inventory // as last saved; nil until it is loaded
	written record    // this peer's record in the cluster
	absent  absences
}

func (f *Folders) newReconciler(dir string, content content) *reconciler {
	return &reconciler{Folders: f, dir: dir, content: content, absent: absences{}}
}

// path is the directory that has the files.
func (r *reconciler) path() string {
	if r.dir == helmChartsRecord {
		return manifestsDir
	}
	return r.dir
}

// pass runs one reconcile pass and returns its problems. waiting requests another pass soon.
func (r *reconciler) pass(ctx context.Context) (problems []Problem, waiting bool) {
	if r.Ready(ctx) != nil {
		return nil, false // ctx is done
	}
	found, unread, problems, unreadable := r.content.read(r.Root, r.path())
	if unreadable == nil && len(found) == 0 && r.mine != nil && len(r.mine) == 0 {
		return problems, false
	}
	c, err := connect(r.API, r.Node)
	if err != nil {
		return append(problems, Problem{File: r.path(), Text: err.Error()}), false
	}
	others, err := r.others(ctx, c)
	if err == nil && unreadable != nil {
		return r.missing(unreadable), false
	}
	if err == nil {
		var more []Problem
		more, waiting, err = r.reconcile(ctx, c, others, found, unread)
		problems = append(problems, more...)
	}
	if ctx.Err() != nil {
		return nil, false
	}
	if err != nil {
		problems = append(problems, Problem{File: r.path(), Text: "the API is unavailable: " + apiMessage(err)})
	}
	return problems, waiting
}

// missing returns the problem of an unreadable directory, which may be on an unmounted disk. A directory that does not exist is no
// problem if the inventory is empty.
func (r *reconciler) missing(err error) []Problem {
	if _, rootErr := os.Stat(r.Root); rootErr != nil {
		return []Problem{{File: r.Root, Text: pathErrorText(rootErr) + "; the objects that it created are kept"}}
	}
	if errors.Is(err, fs.ErrNotExist) && len(r.mine) == 0 {
		return nil
	}
	return []Problem{{File: r.path(), Text: pathErrorText(err) + "; the objects that it created are kept"}}
}

// reconcile publishes this peer's inventory, compares it with those of the other peers, and then applies and prunes.
func (r *reconciler) reconcile(ctx context.Context, c *cluster, others map[string]peerInventory, found []Entry,
	unread map[string]bool) (problems []Problem, waiting bool, err error) {
	held := map[Key]bool{}
	for _, entry := range found {
		held[entry.Key] = true
	}
	if r.written.origin != r.origin() { // the record is from another directory or identity: do not prune its objects
		r.mine = slices.DeleteFunc(r.mine, func(e Entry) bool { return !held[e.Key] })
	}
	stay, waiting := r.absent.retained(r.mine, held, unread, time.Now())
	next, problems := r.markCreated(ctx, c, merge(r.mine, others, found, stay))
	if err := r.save(ctx, c, next); err != nil {
		return problems, waiting, err
	}
	if others, err = r.others(ctx, c); err != nil { // read again, now that the other peers can see this inventory
		return problems, waiting, err
	}
	next, more := r.execute(ctx, c, next, decide(next, others, held, r.content.defersTo))
	return append(problems, more...), waiting, r.save(ctx, c, next)
}

// markCreated sets Created for each new entry that does not exist in the cluster yet. An entry whose existence cannot be checked is
// skipped in this pass.
func (r *reconciler) markCreated(ctx context.Context, c *cluster, merged Inventory) (next Inventory, problems []Problem) {
	for _, entry := range merged {
		if !entry.Created && r.mine.find(entry.Key) == nil {
			exists, err := r.content.exists(ctx, c, entry)
			if err != nil {
				problems = append(problems, Problem{File: entry.File, Text: fmt.Sprintf("%s: %s", entry.Key, apiMessage(err))})
				continue
			}
			entry.Created = !exists
		}
		next = append(next, entry)
	}
	return next, problems
}

// execute executes a plan and returns the resulting inventory. A failed entry does not stop the others.
func (r *reconciler) execute(ctx context.Context, c *cluster, before Inventory, p plan) (after Inventory, problems []Problem) {
	fail := func(entry Entry, format string, args ...any) {
		problems = append(problems, Problem{File: entry.File, Text: entry.String() + fmt.Sprintf(format, args...)})
	}
	after = slices.Clone(before)
	for _, conflict := range p.conflicts {
		fail(conflict.entry, " is also in %s on %s, with different content: it is left unchanged until both files "+
			"agree", conflict.file, conflict.peer)
	}
	for _, entry := range p.apply {
		if err := r.content.apply(ctx, c, after.find(entry.Key)); err != nil {
			fail(entry, ": %s", apiMessage(err))
		}
	}
	gone := map[Key]bool{}
	for _, entry := range p.forget {
		gone[entry.Key] = true
	}
	for _, entry := range p.remove {
		switch err := r.content.remove(ctx, c, entry); {
		case errors.Is(err, errKept):
			r.Log.Info("kept without its file", "file", entry.File, "object", entry.Key)
		case err != nil:
			fail(entry, " is no longer there and could not be removed from the cluster: %s", apiMessage(err))
			continue
		default:
			r.Log.Info("removed with its file", "file", entry.File, "object", entry.Key)
		}
		gone[entry.Key] = true
	}
	return slices.DeleteFunc(after, func(e Entry) bool { return gone[e.Key] }), problems
}

// origin identifies the source of this peer's record: the peer ID and the directory.
func (r *reconciler) origin() string { return r.Peer + " " + r.Root }

// others returns the inventories of the other peers. The first call also loads this peer's own inventory.
func (r *reconciler) others(ctx context.Context, c *cluster) (map[string]peerInventory, error) {
	all, err := c.records(ctx, r.dir)
	if err != nil {
		return nil, err
	}
	r.written = all[r.Node]
	if r.mine == nil {
		r.mine = append(Inventory{}, r.written.Inventory...)
	}
	others := map[string]peerInventory{}
	for node, rec := range all {
		if node != r.Node {
			others[node] = peerInventory{rec.Inventory, r.Alive(node)}
		}
	}
	return others, nil
}

// save publishes an inventory if it has changed.
func (r *reconciler) save(ctx context.Context, c *cluster, next Inventory) error {
	rec := record{next, r.origin()}
	if !rec.equal(r.written) {
		if err := c.write(ctx, r.dir, rec); err != nil {
			return err
		}
		r.written = rec
	}
	r.mine = append(Inventory{}, next...)
	return nil
}
