package visitor

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"shoal/internal/sleep"
	"shoal/internal/testkit/safety"
	"shoal/peer/health/alerts"
)

// The names in examples/visitor/compose.yaml.
const (
	Image     = "shoal.local/visitor:lab"
	Namespace = "visitor"
	Hostname  = "visitor.test"
)

const (
	visitInterval  = 250 * time.Millisecond // visits overlap, so one that hangs delays no other
	visitTimeout   = 3 * time.Second
	statusInterval = time.Second
	statusTimeout  = 10 * time.Second
)

var errUndelivered = errors.New("the stream did not deliver the note")

// Config says how a visitor reaches the site.
type Config struct {
	// Dial connects to port 80 of Hostname.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Status returns the problems that `peer status` lists.
	Status func(ctx context.Context) ([]alerts.Condition, error)
}

// Visitor visits the site until it is stopped. A visit writes a note, reads it, publishes it, and receives it on the stream.
type Visitor struct {
	config  Config
	client  http.Client
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu           sync.Mutex
	history      history
	acknowledged []string
	awaited      map[string]chan struct{} // by note; closed when the stream has delivered the note
}

// Start returns once the site works. The times of a Report count from then.
func Start(ctx context.Context, config Config) (*Visitor, error) {
	v := &Visitor{config: config, awaited: map[string]chan struct{}{}}
	v.client.Transport = &http.Transport{DialContext: config.Dial, DisableKeepAlives: true}
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	v.cancel = cancel
	repeat := func(interval time.Duration, do func(context.Context)) {
		v.running.Go(func() {
			for sleep.For(running, interval) == nil {
				do(running)
			}
		})
	}
	repeat(visitInterval, v.readStream)
	repeat(visitInterval, v.beginVisit)
	repeat(statusInterval, v.readStatus)
	if err := poll(ctx, func(context.Context) error { return v.snapshot().works(2 * time.Second) }); err != nil {
		v.Stop()
		return nil, err
	}
	v.Mark()
	return v, nil
}

// Mark forgets the failures and statuses so far, and restarts the clock of the Report. Acknowledged writes are not forgotten.
func (v *Visitor) Mark() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.history = history{begun: time.Now()}
}

// Stop waits for the visits in progress to be canceled.
func (v *Visitor) Stop() {
	v.cancel()
	v.running.Wait()
}

// Await waits until the site works and the expectation is met. The deadline of ctx is the bound. The Report is also valid with an error.
func (v *Visitor) Await(ctx context.Context, want Expectation) (Report, error) {
	var seen history
	var notes, started string
	var acknowledged []string
	err := poll(ctx, func(ctx context.Context) (err error) {
		if want.Settled != nil {
			err = want.Settled(ctx)
		}
		seen = v.snapshot()
		if err := errors.Join(err, seen.works(calmPeriod), seen.blames(want)); err != nil {
			return err
		}
		v.mu.Lock()
		acknowledged = v.acknowledged
		v.mu.Unlock()
		if notes, err = v.fetch(ctx, http.MethodGet, "/notes"); err != nil {
			return err
		}
		started, err = v.fetch(ctx, http.MethodGet, "/started")
		return err
	})
	report := seen.report(want)
	if err != nil {
		return report, errors.Join(err, seen.explained(want))
	}
	report.Writes = len(acknowledged)
	micros, err := strconv.ParseInt(started, 10, 64)
	report.Database = max(0, time.UnixMicro(micros).Sub(seen.begun))
	if lost := sets.New(acknowledged...).Delete(strings.Fields(notes)...); len(lost) > 0 {
		err = safety.LostData.Errorf("%d acknowledged writes are lost: %v", len(lost), sets.List(lost))
	}
	return report, errors.Join(err, seen.explained(want))
}

func (v *Visitor) snapshot() history {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.history.finished()
}

func (v *Visitor) beginVisit(ctx context.Context) {
	current := &visit{begun: time.Now()}
	note := strconv.FormatInt(current.begun.UnixMicro(), 10) // also unique among several visitors
	delivered := make(chan struct{})
	v.mu.Lock()
	defer v.mu.Unlock()
	v.history.visits = append(v.history.visits, current)
	v.awaited[note] = delivered
	v.running.Go(func() {
		err := v.visit(ctx, note, delivered)
		v.mu.Lock()
		defer v.mu.Unlock()
		delete(v.awaited, note)
		current.ended = time.Now()
		current.err = err
	})
}

func (v *Visitor) visit(ctx context.Context, note string, delivered <-chan struct{}) error {
	ctx, cancel := context.WithTimeout(ctx, visitTimeout)
	defer cancel()
	if _, err := v.fetch(ctx, http.MethodPost, "/note?id="+note); err != nil {
		return err
	}
	v.mu.Lock()
	v.acknowledged = append(v.acknowledged, note)
	v.mu.Unlock()
	read, err := v.fetch(ctx, http.MethodGet, "/note?id="+note)
	if err != nil {
		return err
	}
	if read != note {
		return fmt.Errorf("wrote note %s, and read %q", note, read)
	}
	if _, err := v.fetch(ctx, http.MethodPost, "/events?id="+note); err != nil {
		return err
	}
	select {
	case <-delivered:
		return nil
	case <-ctx.Done():
		return errUndelivered
	}
}

// readStream has no timeout. Like a browser, the visitor opens another stream only after this one is closed.
func (v *Visitor) readStream(ctx context.Context) {
	response, err := v.send(ctx, http.MethodGet, "/events")
	if err != nil {
		return // the visits fail
	}
	defer response.Body.Close()
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		note := strings.TrimPrefix(lines.Text(), "data: ")
		v.mu.Lock()
		if delivered, found := v.awaited[note]; found {
			close(delivered)
			delete(v.awaited, note)
		}
		v.mu.Unlock()
	}
}

func (v *Visitor) readStatus(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	problems, err := v.config.Status(ctx)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.history.statuses = append(v.history.statuses, status{at: time.Now(), problems: problems, err: err})
}

func (v *Visitor) send(ctx context.Context, method, path string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+Hostname+path, nil)
	if err != nil {
		return nil, err
	}
	return v.client.Do(request)
}

func (v *Visitor) fetch(ctx context.Context, method, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, visitTimeout)
	defer cancel()
	response, err := v.send(ctx, method, path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s %s: %s: %.200q", method, path, response.Status, body)
	}
	return string(body), err
}

// poll calls check until it succeeds. When ctx is done, poll returns the last error that ctx did not cause.
func poll(ctx context.Context, check func(context.Context) error) (last error) {
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		if err := sleep.For(ctx, 500*time.Millisecond); err != nil {
			return fmt.Errorf("%w: %w", err, last)
		}
	}
}
