package up

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func (l *laptop) serveSparePins(w http.ResponseWriter, r *http.Request) {
	object := l.spare.Load()
	switch r.Method {
	case http.MethodPost, http.MethodPut:
		object = &corev1.ConfigMap{}
		must(0, json.NewDecoder(r.Body).Decode(object))
		object.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}
		object.ResourceVersion = "1"
		l.spare.Store(object)
	case http.MethodDelete:
		l.spare.Store(nil)
	}
	if object == nil {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	must(0, json.NewEncoder(w).Encode(object))
}

func (l *laptop) pull(options PullOptions) {
	s := l.prepare(Command{Pull: true, CopyImages: copyNone})
	s.scope = &scope{}
	must(0, s.pull(l.t.Context(), options))
	must(0, s.saveChosen(l.t.Context()))
}

func (l *laptop) down(edit func(sparePins)) {
	must(0, l.target.leavePins(l.t.Context(), edit))
	l.state.Store(nil)
}

var composeUp = Command{CopyImages: copyNone, Docker: Docker{KeepOthers: true}}

func TestPinsActAsLocalTags(t *testing.T) {
	l, tag := newLaptop(t), otherRegistry(t, "")+"/app:1"
	l.write("compose.yaml", fmt.Sprintf(`services: {app: {image: %q}}`, tag))
	deploys := func(when, want string) {
		t.Helper()
		if got, _ := l.up(composeUp); got["app"].Reference != want || l.spare.Load() != nil {
			t.Fatalf("%s, up deploys %s instead of %s, and leaves the spare pins %v", when, got["app"].Reference, want, l.spare.Load())
		}
	}
	first := publish(tag, "amd64", "")
	l.pull(PullOptions{})
	second := publish(tag, "amd64", "")
	deploys("after a pull without a release", first)
	l.down(func(sparePins) {})
	deploys("after compose down", first)
	l.pull(PullOptions{OnlyMissing: true})
	deploys("after pull --policy missing", first)

	beforePull := l.state.Load()
	l.pull(PullOptions{})
	deploys("after a pull", second)
	l.state.Store(beforePull)
	deploys("after an undo", first)

	// A release may leave outdated spare pins behind.
	l.pull(PullOptions{})
	pulled, third := l.spare.Swap(nil), publish(tag, "amd64", "")
	l.up(Command{CopyImages: copyNone, Pull: true})
	l.spare.Store(pulled)
	deploys("after a release that has overtaken the pull", third)

	fourth := publish(tag, "amd64", "")
	run := l.prepare(Command{CopyImages: copyNone, Pull: true, Docker: Docker{KeepOthers: true, oneOff: true}})
	must(run.resolve(t.Context()))
	run.keepPins(t.Context(), false)
	deploys("after run --pull always", fourth)

	fifth := publish(tag, "amd64", "")
	l.down(dropBuilds)
	deploys("after peer down", fourth)

	l.down(dropImages(l.prepare(composeUp).project, []string{"app"}, false))
	l.wantFinding(Command{CopyImages: copyNone}, "the tag has moved since its image was removed")
	deploys("after down --rmi all", fifth)
}

func TestUnsavedPinsFailTheCommand(t *testing.T) {
	l, tag := newLaptop(t), otherRegistry(t, "")+"/app:1"
	publish(tag, "amd64", "")
	l.write("compose.yaml", `services: {app: {image: "`+tag+`"}}`)
	d := &deployment{images: l.prepare(Command{CopyImages: copyNone, Docker: Docker{KeepOthers: true, oneOff: true}})}
	must(d.images.resolve(t.Context()))
	l.spare.Store(&corev1.ConfigMap{Data: map[string]string{sparePinsKey: "damaged"}})
	d.images.keepPins(t.Context(), false)
	if err := d.checkSaved(); err == nil || !strings.Contains(err.Error(), "their pins were not saved") {
		t.Errorf("the error is %v", err)
	}
}

func TestUpDeploysWhatBuildHasBuilt(t *testing.T) {
	l := newLaptop(t)
	l.useFakePodman()
	l.write("app/Dockerfile", "FROM scratch")
	l.write("compose.yaml", `services: {app: {build: app}}`)
	s := l.prepare(Command{Build: true})
	must(0, s.buildChosen(t.Context(), BuildOptions{NoCache: true, Args: []string{"EDITION=free"}}))
	must(0, s.saveChosen(t.Context()))
	built := s.next.Images[buildKey("app")].Reference
	if build := s.project.Services["app"].Build; !build.NoCache || *build.Args["EDITION"] != "free" || !l.has(built) {
		t.Fatalf("%s was built from %+v", built, build)
	}
	for i, builds := range []bool{false, true} {
		l.log.Reset()
		if got, _ := l.up(composeUp); strings.Contains(l.log.String(), "Building") != builds || i == 0 && got["app"].Reference != built {
			t.Errorf("up %d deploys %s after the build of %s:\n%s", i+1, got["app"].Reference, built, &l.log)
		}
	}
}
