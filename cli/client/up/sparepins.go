package up

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"shoal/cli/client/compose"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// sparePins are the pins that no release has: those that `peer compose pull`, `build` and `run` have moved, and those that `down` has left.
// With the release's own pins, they stand for Docker's local tags. The keys are those of state.Images.
//
// They are in a ConfigMap outside the release, which also keeps the registry from collecting their images.
type sparePins map[string]sparePin

type sparePin struct {
	pinned
	// Replaces is the reference that the release had. Once the release has another, that one is newer.
	Replaces string `json:"replaces,omitempty"`
	// Chosen is set by `pull` and `build`. The next `peer compose up` deploys such an image instead of building one.
	Chosen bool `json:"chosen,omitempty"`
	// Dropped means that the tag is resolved again, after --rmi. The pin remains only for the plan to name the change.
	// The `peer down` of 0.7 set the field "dropped", and such a pin applies.
	Dropped bool `json:"removed,omitempty"`
	// Commit is that of a build, if it is known.
	Commit *releaseapi.GitCommit `json:"commit,omitempty"`
}

const sparePinsKey = "pins"

func sparePinsName(release string) string { return releaseapi.OneOffPrefix + "pins." + release }

func buildKey(service string) string { return "build " + service }

// newerThan returns the spare pins that the release has not overtaken.
func (p sparePins) newerThan(release map[string]pinned) sparePins {
	newer := sparePins{}
	for key, spare := range p {
		if current := release[key].Reference; current == "" || current == spare.Replaces {
			newer[key] = spare
		}
	}
	return newer
}

// pinKeys returns the keys that the pins of services can have.
func pinKeys(services types.Services) (keys []string) {
	for name, service := range services {
		keys = append(keys, buildKey(name), imageKey(service.Image, platformOf(service)))
		for _, volume := range service.Volumes {
			if volume.Type == types.VolumeTypeImage {
				keys = append(keys, imageKey(volume.Source, ""))
			}
		}
	}
	return keys
}

// readSparePins also returns their ConfigMap, which has no resource version if it does not exist.
func (t *target) readSparePins(ctx context.Context) (sparePins, *corev1.ConfigMap, error) {
	pins, name := sparePins{}, sparePinsName(t.release)
	object, err := t.api.CoreV1().ConfigMaps(t.namespace).Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err): // a write reports the missing permission
		return pins, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, nil
	case err != nil:
		return nil, nil, err
	}
	if err := json.Unmarshal([]byte(object.Data[sparePinsKey]), &pins); err != nil || pins == nil {
		return nil, nil, fmt.Errorf("the ConfigMap %s does not have the pins of this project: delete it, and the tags are resolved again", name)
	}
	return pins, object, nil
}

// writeSparePins stores the difference between before and after, so that it keeps what another command has changed meanwhile.
func (t *target) writeSparePins(ctx context.Context, before, after sparePins) error {
	if maps.EqualFunc(before, after, func(a, b sparePin) bool { return reflect.DeepEqual(a, b) }) {
		return nil
	}
	client := t.api.CoreV1().ConfigMaps(t.namespace)
	raced := func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }
	return retry.OnError(retry.DefaultRetry, raced, func() error {
		pins, object, err := t.readSparePins(ctx)
		if err != nil {
			return err
		}
		maps.DeleteFunc(pins, func(key string, pin sparePin) bool {
			_, stays := after[key]
			return !stays && reflect.DeepEqual(pin, before[key])
		})
		for key, pin := range after {
			if !reflect.DeepEqual(pin, before[key]) {
				pins[key] = pin
			}
		}
		data, err := json.Marshal(pins)
		object.Data = map[string]string{sparePinsKey: string(data)}
		switch {
		case err != nil, len(pins) == 0 && object.ResourceVersion == "":
		case len(pins) == 0:
			err = client.Delete(ctx, object.Name, *metav1.NewRVDeletionPrecondition(object.ResourceVersion))
		case object.ResourceVersion == "":
			_, err = client.Create(ctx, object, metav1.CreateOptions{})
		default:
			_, err = client.Update(ctx, object, metav1.UpdateOptions{})
		}
		return err
	})
}

// pin returns what a tag or a build stands for, or the zero value.
func (s *imageSet) pin(key string) pinned {
	switch spare, has := s.spare[key]; {
	case !has:
		return s.last.Images[key]
	case spare.Dropped:
		return pinned{}
	default:
		return spare.pinned
	}
}

// isChosen reports whether this command must use the image of an earlier `pull` or `build`.
func (s *imageSet) isChosen(key string) bool {
	return s.flags.Docker.KeepOthers && !s.flags.Build && s.spare[key].Chosen
}

// warnOfMovedTag names the upgrade that follows `peer compose down --rmi`.
func (s *imageSet) warnOfMovedTag(key string, e *external) {
	digest := func(p pinned) string {
		_, text, _ := strings.Cut(cmp.Or(p.Origin, p.Reference), "@")
		return text[:min(len(text), len("sha256:")+12)]
	}
	if old := s.spare[key]; old.Dropped && digest(old.pinned) != digest(e.pinned) {
		e.warn(warning.Surprise, "the tag has moved since its image was removed, from %s to %s", digest(old.pinned), digest(e.pinned))
	}
}

// spareAfter returns the spare pins once the release has some pins. Pins that the files no longer name are dropped.
func (s *imageSet) spareAfter(release map[string]pinned, chosen bool) sparePins {
	after := sparePins{}
	for _, key := range pinKeys(s.project.AllServices()) {
		spare, isSpare := s.spare[key]
		if s.resolved[key] {
			spare = sparePin{pinned: s.next.Images[key], Chosen: chosen || spare.Chosen && s.flags.Docker.oneOff && !s.flags.Build}
			spare.Commit = s.commitOf(key)
		} else if !isSpare {
			spare.pinned = s.last.Images[key]
		}
		spare.Replaces = release[key].Reference
		if spare.Reference != "" && (spare.Reference != spare.Replaces || spare.Chosen || spare.Dropped) {
			after[key] = spare
		}
	}
	return after
}

// keepPins follows a successful command, so a failure is left to checkSaved. released is set if the release has the next state.
func (s *imageSet) keepPins(ctx context.Context, released bool) {
	if s == nil || s.flags.DryRun {
		return
	}
	release := s.last.Images
	if released {
		release = s.next.Images
	}
	if err := s.target.writeSparePins(ctx, s.stored, s.spareAfter(release, false)); err != nil {
		s.unkept = fmt.Errorf("a later command may use other images, because their pins were not saved: %w", err)
	}
}

// leavePins makes the pins of a release outlast its removal. edit may change or delete them.
func (t *target) leavePins(ctx context.Context, edit func(sparePins)) error {
	current, err := t.readState(ctx)
	if err != nil {
		return err
	}
	before, _, err := t.readSparePins(ctx)
	if err != nil {
		return err
	}
	after := before.newerThan(current.Images)
	for key, pin := range current.Images {
		if _, has := after[key]; !has && (strings.HasPrefix(key, "image ") || strings.HasPrefix(key, "build ")) {
			after[key] = sparePin{pinned: pin, Replaces: pin.Reference}
		}
	}
	edit(after)
	return t.writeSparePins(ctx, before, after)
}

// dropBuilds is the edit of `peer down`. The next `peer up` builds anyway, but must not upgrade a database because its tag has moved.
func dropBuilds(pins sparePins) {
	maps.DeleteFunc(pins, func(key string, _ sparePin) bool { return !strings.HasPrefix(key, "image ") })
}

// dropImages is the edit of `peer compose down --rmi`. With onlyLocal, it drops only the builds that have no `image`.
func dropImages(project *compose.Project, services []string, onlyLocal bool) func(sparePins) {
	return func(pins sparePins) {
		if project == nil {
			return
		}
		selected := types.Services{}
		for name, service := range project.AllServices() {
			for _, label := range services {
				if label == compose.ServiceName(name) && (!onlyLocal || service.Image == "") {
					selected[name] = service
				}
			}
		}
		for _, key := range pinKeys(selected) {
			if pin, has := pins[key]; has {
				pins[key] = sparePin{pinned: pin.pinned, Replaces: pin.Replaces, Dropped: true}
			}
		}
	}
}
