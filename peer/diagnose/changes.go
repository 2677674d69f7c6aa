package diagnose

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/consensus/store"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
	"shoal/placement"
)

// Changes lists recent changes, newest first.
type Changes struct {
	Items []*Change `json:"items"`
	// Whole is the time from which the list is complete. More means that the limit cut off older changes.
	Whole time.Time `json:"whole"`
	More  bool      `json:"more,omitempty"`
}

// Change is a write by a user, or a change of a node's membership or reachability.
type Change struct {
	Revision string    `json:"revision"`
	At       time.Time `json:"at"`
	// By is the user; empty for hosts.
	By       string   `json:"by,omitempty"`
	About    Ref      `json:"about"`
	Severity Severity `json:"sign"`
	Title    string   `json:"title"`

	// What follows is given with the details.
	Difference string `json:"difference,omitempty"`
	Outcome    []Line `json:"outcome,omitempty"`
	Undo       *Undo  `json:"undo,omitempty"`
	// UndoRequest takes precedence over Undo.
	UndoRequest *UndoRequest `json:"undoRequest,omitempty"`
	// Irreversible says why the undo API would refuse the change. UndoRequest is nil then.
	Irreversible string `json:"irreversible,omitempty"`

	version       `json:"-"`
	revision      store.Revision
	before, after map[string]any
	empties       bool      // pods have to leave the node
	until         time.Time // of the next change to the object, or to a host that pods have to leave
	creates       bool
	deletes       bool
	// release and parts are set for a transaction of a release, which is shown as one change.
	release ReleaseRevision
	parts   []*Change
}

// UndoRequest is the POST to the undo API that reverts a change, as `peer undo` does. Label names its effect.
type UndoRequest struct {
	Label string          `json:"label"`
	Path  string          `json:"path"`
	Body  json.RawMessage `json:"body"`
}

// Undo is the plain API request that reverts a change and keeps later changes to other fields. The body of a PATCH is a merge patch.
type Undo struct {
	Method string          `json:"method"`
	Path   string          `json:"path"`
	Body   json.RawMessage `json:"body,omitempty"`
}

// Tell describes the newest of the noted changes that a user may see. The changes that releases names are joined into one row per revision.
func Tell(noted []history.Change, releases map[store.Revision]ReleaseRevision, may May, limit int) *Changes {
	out := &Changes{Items: []*Change{}}
	next, emptied := map[string]time.Time{}, time.Time{}
	rows := map[ReleaseRevision]*Change{}
	for _, one := range slices.Backward(noted) {
		value := one.Value
		if one.Deleted {
			value = one.Before
		}
		v, known := identify(one.Key, value)
		if !known || !may(v.resource.GroupResource(), v.Namespace) {
			continue
		}
		c := &Change{
			Revision: one.Revision.String(), At: one.Revision.Time(), By: one.By, About: v.Ref, Severity: Well,
			version: v, revision: one.Revision, until: next[one.Key],
		}
		release, inRelease := releases[one.Revision]
		if one.By == "" && !c.befell(one) || one.By != "" && !c.wasDone(one) || inRelease && isHousekeeping(one, v.Kind) {
			continue
		}
		out.More = len(out.Items) == limit && rows[release] == nil
		if out.More {
			break
		}
		if c.empties {
			emptied = c.At
		} else if !emptied.IsZero() && (c.until.IsZero() || emptied.Before(c.until)) {
			c.until = emptied
		}
		next[one.Key] = c.At
		if !inRelease {
			out.Items = append(out.Items, c)
			continue
		}
		if rows[release] == nil {
			rows[release] = releaseChange(release, one.By)
			out.Items = append(out.Items, rows[release])
		}
		rows[release].addPart(c)
	}
	return out
}

// befell reads a change of a node that nobody asked for, and reports whether it is worth a word.
func (c *Change) befell(one history.Change) bool {
	silent := func(value []byte) bool {
		o, _ := feed.Decode(value, 0)
		node, is := o.(*corev1.Node)
		return is && lost(node)
	}
	switch {
	case one.Created:
		c.Title = c.About.Name + " joined"
	case one.Deleted:
		c.Title = c.About.Name + " left"
	case silent(one.Value) == silent(one.Before):
		return false
	case silent(one.Value):
		c.Title, c.Severity, c.empties = c.About.Name+" became unreachable", Away, true
	default:
		c.Title = c.About.Name + " is reachable again"
	}
	return true
}

// wasDone reads a change that somebody asked for, and reports whether it changed what people write.
func (c *Change) wasDone(one history.Change) bool {
	var unread error
	if !one.Created {
		c.before, unread = written(one.Before)
	}
	if !one.Deleted && unread == nil {
		c.after, unread = written(one.Value)
	}
	who, what := userName(c.By), c.About.Kind+" "+c.About.String()
	switch was, is := c.before, c.after; {
	case one.Created:
		c.Title = who + " created " + what
		c.creates = true
	case text(was, "metadata", "deletionTimestamp") != "" && one.Deleted:
		return false // it was said when that began
	case one.Deleted || text(was, "metadata", "deletionTimestamp") == "" && text(is, "metadata", "deletionTimestamp") != "":
		c.Title, c.after = who+" deleted "+what, nil
		c.deletes = true
	case unread != nil:
		c.Title = who + " changed " + what
	case reflect.DeepEqual(was, is):
		return false
	default:
		c.Title = who + " " + c.gist(what)
	}
	if unread != nil {
		c.before, c.after = nil, nil
	}
	return true
}

func userName(user string) string {
	if account, is := strings.CutPrefix(user, "system:serviceaccount:"); is {
		return strings.Replace(account, ":", "/", 1)
	}
	return user
}

func text(content map[string]any, path ...string) string {
	value, found, _ := unstructured.NestedFieldNoCopy(content, path...)
	if !found || value == nil {
		return ""
	}
	return fmt.Sprint(value)
}

// gist says what is known of an update in a few words.
func (c *Change) gist(what string) string {
	changed := func(path ...string) (was, is string, differs bool) {
		was, is = text(c.before, path...), text(c.after, path...)
		return was, is, was != is
	}
	if _, is, differs := changed("spec", "unschedulable"); differs && c.About.Kind == placement.KindNode {
		c.empties = is == "true"
		if c.empties {
			return "cordoned " + c.About.Name
		}
		return "uncordoned " + c.About.Name
	}
	if images := imagesOf(c.after); !slices.Equal(images, imagesOf(c.before)) {
		return "changed " + what + ": " + verb(len(images), "image ", "images ") + join(images)
	}
	if was, is, differs := changed("spec", "replicas"); differs {
		return fmt.Sprintf("scaled %s from %s to %s", what, cmp.Or(was, "0"), cmp.Or(is, "0"))
	}
	if _, _, differs := changed("spec", "template", "metadata", "annotations", "kubectl.kubernetes.io/restartedAt"); differs {
		return "restarted " + what
	}
	return "changed " + what
}

func imagesOf(content map[string]any) (images []string) {
	containers, _, _ := unstructured.NestedFieldNoCopy(content, "spec", "template", "spec", "containers")
	list, _ := containers.([]any)
	for _, container := range list {
		fields, _ := container.(map[string]any)
		images = append(images, text(fields, "image"))
	}
	return images
}

// Detail adds the diff and the requests that revert the change. namespaces are those that exist now.
func (c *Change) Detail(namespaces history.Namespaces) {
	if len(c.parts) > 0 {
		c.detailParts()
	} else {
		c.detailObject()
		c.addUndoRequest()
	}
	// An undo does not reach back to an earlier namespace of the same name, not even to one that was restored.
	if namespace := c.About.Namespace; c.UndoRequest != nil && namespace != "" && !namespaces.ExistedAt(namespace, c.revision) {
		c.UndoRequest = nil
		c.Irreversible = fmt.Sprintf("This change cannot be reverted, because namespace %s was deleted after it.", namespace)
	}
}

func (c *Change) addUndoRequest() {
	label := "Revert"
	if c.creates {
		label = "Delete"
	} else if c.deletes {
		label = "Re-create"
	}
	isClaim := c.resource.GroupResource() == corev1.Resource("persistentvolumeclaims")
	isSecret := c.resource.GroupResource() == corev1.Resource("secrets")
	switch {
	case c.resource.GroupResource() == corev1.Resource("namespaces") && c.deletes:
		c.UndoRequest = undoRequest("Restore", c.About.Name, releaseapi.UndoRequest{Namespace: true})
	case c.About.Namespace != "" && (c.Undo != nil || isClaim || isSecret && !isRecord(feed.Secrets+c.About.Name)):
		c.UndoRequest = undoRequest(label, c.About.Namespace, releaseapi.UndoRequest{Change: c.Revision})
	}
	if isClaim && c.deletes { // the binder would mark a plain copy as Lost
		c.Undo = nil
	}
}

func (c *Change) detailObject() {
	if c.before == nil && c.after == nil {
		return
	}
	c.Difference = difference(c.before, c.after)
	before, _ := json.Marshal(c.before) // both were JSON
	after, _ := json.Marshal(c.after)
	object := c.collection() + "/" + c.About.Name
	switch {
	case c.before == nil:
		c.Undo = &Undo{Method: "DELETE", Path: object}
	case c.after != nil:
		if patch, err := jsonpatch.CreateMergePatch(after, before); err == nil {
			c.Undo = &Undo{Method: "PATCH", Path: object, Body: patch}
		}
	case text(c.before, "metadata", "ownerReferences") == "" && c.About.Kind != placement.KindNode: // an owner re-creates its objects
		c.Undo = &Undo{Method: "POST", Path: c.collection(), Body: before}
	}
}
