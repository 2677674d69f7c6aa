package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/rules/protocol"
	"shoal/internal/sleep"
	"shoal/peer/wire/releaseapi"
)

const (
	releasePath    = releaseapi.Prefix + "/namespaces/shop/releases/app"
	releaseObjects = 8
)

// releaseOf returns a release with a Deployment, and ConfigMaps that all hold the version.
func releaseOf(version, image string) releaseapi.Request {
	web := &appsv1.Deployment{
		TypeMeta: metav1.TypeMeta{APIVersion: "apps/v1", Kind: "Deployment"}, ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec: appsv1.DeploymentSpec{Selector: selector("web"), Template: template("web")},
	}
	web.Spec.Template.Spec.Containers[0].Image, web.Spec.Template.Spec.Containers[0].ImagePullPolicy = image, corev1.PullNever
	data, _ := json.Marshal(web)
	request := releaseapi.Request{ID: version, Manifests: []releaseapi.Manifest{{Object: data}}}
	for i := range releaseObjects {
		request.Manifests = append(request.Manifests, releaseapi.Manifest{Object: fmt.Appendf(nil,
			`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"c%d","labels":{"part":"yes"}},"data":{"version":%q}}`, i, version)})
	}
	return request
}

func sendRelease(ctx context.Context, client kubernetes.Interface, request releaseapi.Request, dryRun bool) (releaseapi.Result, error) {
	return sendReleaseTo(ctx, client, releasePath, request, dryRun)
}

func sendReleaseTo(
	ctx context.Context, client kubernetes.Interface, path string, request releaseapi.Request, dryRun bool,
) (result releaseapi.Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	body, _ := json.Marshal(request)
	call := client.CoreV1().RESTClient().Post().AbsPath(path).Param(releaseapi.LevelParameter, protocol.Current.Decimal()).Body(body)
	if dryRun {
		call.Param("dryRun", metav1.DryRunAll)
	}
	data, err := call.DoRaw(ctx)
	if err != nil {
		return result, fmt.Errorf("%w: %s", err, data)
	}
	return result, json.Unmarshal(data, &result)
}

// releasedVersion reads the ConfigMaps at one revision. Its second error is for a release that is half applied.
func releasedVersion(ctx context.Context, client kubernetes.Interface) (version string, unread, mixed error) {
	list, err := client.CoreV1().ConfigMaps("shop").List(ctx, metav1.ListOptions{LabelSelector: "part"})
	if err != nil {
		return "", err, nil
	}
	versions := map[string]int{}
	for _, c := range list.Items {
		version = c.Data["version"]
		versions[version]++
	}
	if versions[version] != releaseObjects {
		mixed = fmt.Errorf("the release is half applied: %v", versions)
	}
	return version, nil, mixed
}

// TestReleaseIsWholeWheneverAPeerIsKilled kills the peer that receives a commit, after various delays. Then it kills the leader of the meta shard
// while a broken revision is in progress.
func TestReleaseIsWholeWheneverAPeerIsKilled(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		f := Open(dir, 1, peerLog)
		defer f.Close()
		if err := f.Grow(ctx, 3); err != nil {
			t.Fatal(err)
		}
		until := func(what string, check func() error) {
			t.Helper()
			limited, cancel := context.WithTimeout(ctx, 3*time.Minute)
			defer cancel()
			for err := check(); err != nil; err = check() {
				if sleep.For(limited, 200*time.Millisecond) != nil {
					t.Fatalf("%s: %v", what, err)
				}
			}
		}
		clients := map[*Machine]kubernetes.Interface{}
		for _, m := range f.Machines() {
			client, err := f.Client(m)
			if err != nil {
				t.Fatal(err)
			}
			defer closeIdle(client)
			clients[m] = client
		}
		other := func(m *Machine) kubernetes.Interface {
			if m == f.Machines()[0] {
				return clients[f.Machines()[1]]
			}
			return clients[f.Machines()[0]]
		}
		plan := func(client kubernetes.Interface, version, image string) releaseapi.Request {
			request := releaseOf(version, image)
			until("three voters and a plan", func() error {
				for shard, voters := range f.voters() {
					if len(voters) < 3 {
						return fmt.Errorf("shard %d has %d voters", shard, len(voters))
					}
				}
				result, err := sendRelease(ctx, client, request, true)
				request.Base = result.Base
				return err
			})
			return request
		}
		commit := func(client kubernetes.Interface, request releaseapi.Request) (result releaseapi.Result) {
			until("the commit", func() (err error) { result, err = sendRelease(ctx, client, request, false); return err })
			return result
		}
		version := func(client kubernetes.Interface) (version string) {
			until("reading the release", func() (unread error) {
				var mixed error
				if version, unread, mixed = releasedVersion(ctx, client); mixed != nil {
					t.Fatal(mixed)
				}
				return unread
			})
			return version
		}
		await := func(client kubernetes.Interface, state releaseapi.State) {
			until("the revision is "+string(state), func() error {
				var release releaseapi.Release
				data, err := client.CoreV1().RESTClient().Get().AbsPath(releasePath).DoRaw(ctx)
				if err = errors.Join(err, json.Unmarshal(data, &release)); err == nil && release.State != state {
					err = fmt.Errorf("it is %s", data)
				}
				return err
			})
		}
		restart := func(m *Machine) {
			f.Start(m)
			until("the peer is back", func() error { return f.AwaitReady(ctx, m) })
		}

		commit(other(nil), plan(other(nil), "first", Image))
		last := ""
		for i, delay := range []time.Duration{0, 1, 2, 4, 8, 16, 40, 200} {
			victim := f.Machines()[i%3]
			last = fmt.Sprint("v", i)
			request := plan(clients[victim], last, Image)
			sent := make(chan error)
			go func() { _, err := sendRelease(ctx, clients[victim], request, false); sent <- err }()
			time.Sleep(delay * time.Millisecond)
			f.Kill(victim)
			if err, got := <-sent, version(other(victim)); err == nil && got != last {
				t.Fatalf("the commit of %s was acknowledged, but the version is %s", last, got)
			}
			if result := commit(other(victim), request); result.Release.Revision != i+2 || version(other(victim)) != last {
				t.Fatalf("repeating the commit of %s gave revision %d", last, result.Release.Revision)
			}
			restart(victim)
		}
		await(other(nil), releaseapi.Good)

		commit(other(nil), plan(other(nil), "broken", "missing"))
		time.Sleep(10 * time.Second)
		var leader *Machine
		until("the meta shard has a leader", func() error {
			for _, m := range f.Machines() {
				if m.ID() == f.groups()[consensus.MetaShard].Leader {
					leader = m
					return nil
				}
			}
			return errors.New("it has none")
		})
		f.Kill(leader)
		time.Sleep(5 * time.Second)
		restart(leader)
		await(other(leader), releaseapi.RolledBack)
		if got := version(other(leader)); got != last {
			t.Errorf("after the rollback the version is %s, want %s", got, last)
		}
	})
}
