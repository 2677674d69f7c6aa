package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"shoal/internal/sleep"
	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
	"shoal/peer/diagnose/answer"
	"shoal/peer/health/alerts"
	"shoal/sim/lab"
)

// ledger is what the app has promised its clients. Volumes have the names of the Compose file.
type ledger struct {
	mu sync.Mutex
	// acknowledged are the rows of each volume.
	acknowledged map[string][]string

	// The sequence alone uses the rest. claims are by volume, and mounts are the last Deployment seen on each port.
	claims map[string]string
	mounts map[int]writer
	// consented are the volumes that the owner has allowed to start empty.
	consented map[string]bool
}

func newLedger() *ledger {
	return &ledger{acknowledged: map[string][]string{}, claims: map[string]string{}, mounts: map[int]writer{}, consented: map[string]bool{}}
}

func (g *ledger) rows(volume string) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.acknowledged[volume])
}

// confirmLosses forgets the volumes whose claims a confirmed plan has listed as deleted.
func (g *ledger) confirmLosses(plan string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for volume, claim := range g.claims {
		if strings.Contains(plan, "delete  persistentvolumeclaim/"+claim+"\n") {
			delete(g.acknowledged, volume)
			delete(g.claims, volume)
		}
	}
}

// keepAppending is a client that asks each service for a row, again and again, until stop is called.
func (l *lifecycle) keepAppending() (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	var clients sync.WaitGroup
	for _, s := range l.services {
		port := s.port
		clients.Go(func() {
			for sleep.For(ctx, 3*often) == nil {
				if volume, rows, err := l.ask(ctx, port, "/append"); err == nil {
					l.ledger.mu.Lock()
					l.ledger.acknowledged[volume] = append(l.ledger.acknowledged[volume], rows...)
					l.ledger.mu.Unlock()
				}
			}
		})
	}
	return func() { cancel(); clients.Wait() }
}

// ask sends a request from outside the cluster to a published port. An app that cannot leave a host without a tunnel responds only there.
func (l *lifecycle) ask(ctx context.Context, port int, path string) (volume string, rows []string, err error) {
	volume, rows, err = l.askAt(ctx, l.Peers[l.living()], port, path)
	if host := l.tunnelless.Load(); err != nil && host != nil {
		return l.askAt(ctx, host, port, path)
	}
	return volume, rows, err
}

func (l *lifecycle) askAt(ctx context.Context, host *lab.Peer, port int, path string) (volume string, rows []string, err error) {
	client := http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DialContext: l.Outside.Dial, DisableKeepAlives: true}}
	address := net.JoinHostPort(host.Address, strconv.Itoa(port))
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return "", nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return "", nil, errors.Join(err, fmt.Errorf("%s: %s", response.Status, body))
	}
	lines := strings.Split(strings.TrimSpace(string(body)), "\n")
	return lines[0], lines[1:], nil
}

// writer is the Deployment of a rowService, as the cluster has it. After an undo it differs from the Compose file.
type writer struct {
	*appsv1.Deployment
	port                  int
	volume, target, claim string
	broken                bool
}

func (w writer) selector() metav1.ListOptions {
	return metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(w.Spec.Selector)}
}

func (l *lifecycle) listWriters(ctx context.Context) (all []writer, err error) {
	list, err := l.api().AppsV1().Deployments(lifecycleApp).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	for i := range list.Items {
		w := writer{Deployment: &list.Items[i]}
		pod := &w.Spec.Template
		args := pod.Spec.Containers[0].Args
		w.target, w.volume = args[1], args[2]
		w.broken = args[0] == crashingImage || pod.Spec.Containers[0].Image == missingImage
		for _, volume := range pod.Spec.Volumes {
			if volume.PersistentVolumeClaim != nil {
				w.claim = volume.PersistentVolumeClaim.ClaimName
			}
		}
		if w.port, err = strconv.Atoi(pod.Annotations["port"]); err != nil {
			return nil, err
		}
		all = append(all, w)
	}
	return all, nil
}

func (l *lifecycle) writers() (all []writer) {
	polling.Until(l.t, often, soon, "the Deployments are listed", func(ctx context.Context) (err error) {
		all, err = l.listWriters(ctx)
		return err
	})
	return all
}

func (l *lifecycle) writerAt(port int) (w writer, found bool) {
	all := l.writers()
	if i := slices.IndexFunc(all, func(w writer) bool { return w.port == port }); i >= 0 {
		return all[i], true
	}
	return writer{}, false
}

// reportLag is how long the cluster may call a service ready or healthy while requests fail. A node failure takes seconds to notice, and a
// published port to move.
const reportLag = 20 * time.Second

// check runs after every step:
//
//  1. Every acknowledged row is there, unless a confirmed plan named its loss.
//  2. A writer and its replacement never overlapped.
//  3. "Ready" and "healthy" agree with a real request, and an app that is down is a listed problem.
//
// A service may be down only while it has a broken image or a host is away.
func (l *lifecycle) check() {
	l.t.Helper()
	begun := time.Now()
	claimed := map[string]time.Time{} // since when a service that is down has been called healthy
	var violation error
	polling.Until(l.t, 2*often, 2*soon, "each service responds, or is a listed problem", func(ctx context.Context) error {
		all, err := l.listWriters(ctx)
		for _, w := range all {
			if violation = l.checkMount(w); violation != nil {
				return nil
			}
			if *w.Spec.Replicas == 0 {
				continue
			}
			promised := l.ledger.rows(w.volume)
			volume, rows, down := l.ask(ctx, w.port, "/rows")
			if down == nil && volume == w.volume {
				delete(claimed, w.Name)
				violation = checkRows(volume, rows, promised)
				if s := w.Status; s.ObservedGeneration < w.Generation || s.UpdatedReplicas == 0 || s.AvailableReplicas == 0 {
					err = errors.Join(err, fmt.Errorf("%s has not rolled out", w.Name)) // the old pod may have responded
				}
			} else {
				down = fmt.Errorf("%s does not respond from the volume %s: %q, %w", w.Name, w.volume, volume, down)
				violation = l.checkReports(ctx, w, down, begun, claimed)
				err = errors.Join(err, l.excuse(ctx, w, down))
			}
			if violation != nil {
				return nil
			}
		}
		return err
	})
	must(l.t, violation)
	for volume, claim := range l.ledger.claims {
		polling.Until(l.t, often, soon, "the claim of "+volume+" exists", func(ctx context.Context) error {
			found, err := l.api().CoreV1().PersistentVolumeClaims(lifecycleApp).Get(ctx, claim, metav1.GetOptions{})
			if apierrors.IsNotFound(err) || (err == nil && found.DeletionTimestamp != nil) {
				return safety.LostData.Errorf("it is gone, or is being deleted")
			}
			return err
		})
	}
}

// checkMount finds a mount point that has lost sight of its rows without the owner's consent.
func (l *lifecycle) checkMount(w writer) error {
	g := l.ledger
	before := g.mounts[w.port]
	_, known := g.claims[w.volume]
	g.mounts[w.port] = w
	g.claims[w.volume] = w.claim
	if !known && !g.consented[w.volume] && before.Deployment != nil && before.Name == w.Name && before.target == w.target &&
		before.volume != w.volume && len(g.rows(before.volume)) > 0 {
		return safety.LostData.Errorf("%s of %s had the volume %s, and is empty now without consent", w.target, w.Name, before.volume)
	}
	return nil
}

// checkRows reads the content of a volume that has one writer.
func checkRows(volume string, rows, promised []string) error {
	return errors.Join(checkOneWriter(volume, rows), checkNoLoss(volume, rows, promised))
}

// checkOneWriter finds two writers that ran at once: they have left their rows in turns.
func checkOneWriter(volume string, rows []string) error {
	ended := map[string]bool{}
	last := ""
	for i, row := range rows {
		_, process, _ := strings.Cut(row, " ")
		if ended[process] {
			around := rows[max(0, i-3):min(len(rows), i+3)]
			return safety.TwoWriters.Errorf("two writers overlapped on the volume %s:\n%s", volume, strings.Join(around, "\n"))
		}
		if process != last {
			ended[last] = true
			last = process
		}
	}
	return nil
}

func checkNoLoss(volume string, rows, promised []string) error {
	if lost := slices.DeleteFunc(slices.Clone(promised), sets.New(rows...).Has); len(lost) > 0 {
		return safety.LostData.Errorf("%d of %d acknowledged rows of the volume %s were lost, first %q", len(lost), len(promised), volume, lost[0])
	}
	return nil
}

// checkReports compares a failed request with what the step's command and `peer why` say.
func (l *lifecycle) checkReports(ctx context.Context, w writer, down error, begun time.Time, claimed map[string]time.Time) error {
	if l.saidReady && time.Since(begun) > reportLag {
		return fmt.Errorf("the command said that the release is ready, but %w", down)
	}
	var explanation answer.Explanation
	data, err := l.api().CoreV1().RESTClient().Get().AbsPath(answer.Path, "namespaces", lifecycleApp, "explanations", w.Name).
		Param("kind", "Deployment").DoRaw(ctx)
	switch {
	case err != nil || json.Unmarshal(data, &explanation) != nil || explanation.Severity != answer.Well:
		delete(claimed, w.Name)
	case claimed[w.Name].IsZero():
		claimed[w.Name] = time.Now()
	case time.Since(claimed[w.Name]) > reportLag:
		return fmt.Errorf("peer why says %q, but %w", explanation.Headline, down)
	}
	return nil
}

// excuse returns nil if a service has a reason to be down, and the cluster lists that as a problem.
func (l *lifecycle) excuse(ctx context.Context, w writer, down error) error {
	if l.saidReady || !w.broken && l.outage.Load() == nil {
		return down
	}
	var problems struct{ Items []alerts.Condition }
	data, err := l.api().CoreV1().RESTClient().Get().AbsPath(answer.Path + "conditions").DoRaw(ctx)
	if err = errors.Join(err, json.Unmarshal(data, &problems)); err != nil {
		return err
	}
	if !slices.ContainsFunc(problems.Items, func(c alerts.Condition) bool { return c.About.Namespace == lifecycleApp && c.About.Name == w.Name }) {
		return fmt.Errorf("%w, and no problem names it: %s", down, data)
	}
	return nil
}

// checkUnmountedVolumes reads the volumes that no service has mounted since their last rows.
func (l *lifecycle) checkUnmountedVolumes() {
	running := l.writers()
	for _, volume := range slices.Sorted(maps.Keys(l.ledger.claims)) {
		promised, claim := l.ledger.rows(volume), l.ledger.claims[volume]
		if len(promised) == 0 || slices.ContainsFunc(running, func(w writer) bool { return w.volume == volume && *w.Spec.Replicas > 0 }) {
			continue
		}
		l.apply(l.t, lifecycleApp, holder(claim, ""))
		must(l.t, checkRows(volume, strings.Split(l.in(l.t, lifecycleApp, claim, "cat /data/data/rows"), "\n"), promised))
	}
}
