package localvol

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal/internal/stall"
	"shoal/peer/backup/filejob"
	"shoal/peer/backup/integrity"
	"shoal/peer/backup/target"
	"shoal/peer/transport/noderpc"
	"shoal/peer/wire/backupplan"
)

// Order asks a full peer for the backup of some volumes at one instant.
type Order struct {
	// Run is the time of the cluster backup that the volumes follow, and To its location.
	Run time.Time `json:"run"`
	To  string    `json:"to"`
	// PeerID is that of the volumes' node.
	PeerID string      `json:"peerID"`
	Job    filejob.Job `json:"job"`
	// Before has the state of each volume of the job.
	Before []backupplan.LocalVolume `json:"before"`
}

// Status is how far an order is.
type Status struct {
	Uploaded int64 `json:"uploaded"`
	// Failed or After is set when the order is done.
	Failed string                   `json:"failed,omitempty"`
	After  []backupplan.LocalVolume `json:"after,omitempty"`
}

// Uploader carries out orders. An order goes on when its caller has gone, so a long upload survives a change of the leader.
type Uploader struct {
	Nodes Nodes
	// Capture is [Nodes.Capture].
	Capture func(ctx context.Context, peerID string, job filejob.Job) (io.ReadCloser, error)
	// Life ends the orders.
	Life context.Context
	Open func(ctx context.Context, to string) (target.Depot, error)
	Now  func() time.Time

	mu      sync.Mutex
	uploads map[string]*upload
}

type upload struct {
	Order
	uploaded atomic.Int64
	done     chan struct{}
	status   Status // once done
}

// Handle serves the leader.
func (u *Uploader) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+uploadPath, noderpc.Handler(func(r *http.Request, o Order) (Status, error) { return u.poll(r.Context(), o) }))
}

// pollTime is how long a call waits for its order to be done.
const pollTime = 3 * time.Second

// Poll gives an order to a full peer, unless that peer has it already, and returns its status within seconds.
func (u *Uploader) Poll(ctx context.Context, peerID string, o Order) (status Status, err error) {
	if peerID == u.Nodes.Self {
		return u.poll(ctx, o)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*pollTime)
	defer cancel()
	err = u.Nodes.Calls.Post(ctx, peerID, uploadPath, o, &status)
	return status, err
}

func (u *Uploader) poll(ctx context.Context, o Order) (Status, error) {
	if len(o.Job.Volumes) == 0 || len(o.Before) != len(o.Job.Volumes) {
		return Status{}, errors.New("the order is incomplete")
	}
	key := fmt.Sprint(o.Run.UnixNano(), o.To, o.PeerID)
	for _, v := range o.Job.Volumes {
		key += " " + v.Name
	}
	running := u.start(key, o)
	select {
	case <-running.done:
		u.mu.Lock()
		defer u.mu.Unlock()
		delete(u.uploads, key)
		return running.status, nil
	case <-ctx.Done():
		return Status{}, ctx.Err()
	case <-time.After(pollTime):
		return Status{Uploaded: running.uploaded.Load()}, nil
	}
}

func (u *Uploader) start(key string, o Order) *upload {
	u.mu.Lock()
	defer u.mu.Unlock()
	if running := u.uploads[key]; running != nil {
		return running
	}
	maps.DeleteFunc(u.uploads, func(_ string, other *upload) bool { return other.Run.Before(o.Run) }) // nobody asks for these any more
	if u.uploads == nil {
		u.uploads = map[string]*upload{}
	}
	running := &upload{Order: o, done: make(chan struct{})}
	u.uploads[key] = running
	go func() {
		defer close(running.done)
		after, err := stall.Watch(u.Life, func(ctx context.Context, progress func()) ([]backupplan.LocalVolume, error) {
			return u.carryOut(ctx, running, progress)
		})
		running.status.After = after
		if err != nil {
			running.status = Status{Failed: err.Error()}
		}
	}()
	return running
}

// fileSuffix is what follows the stem in the name of a file. A guest must not choose other names.
var fileSuffix = regexp.MustCompile(`^(\.tree|\.[0-9]{1,4}\.data)$`)

func (u *Uploader) carryOut(ctx context.Context, o *upload, progress func()) ([]backupplan.LocalVolume, error) {
	place, err := u.Open(ctx, o.To)
	if err != nil {
		return nil, err
	}
	files := make([][]backupplan.Stored, len(o.Job.Volumes))
	after, err := u.receive(ctx, o, place, files, progress)
	if err != nil {
		// No backup will name these files, and with backup-retention all nothing else removes them.
		for _, file := range slices.Concat(files...) {
			_ = place.Remove(ctx, file.Name) // the keys may lack the permission
		}
	}
	return after, err
}

// receive stores the files that the node sends, and appends them to files.
func (u *Uploader) receive(ctx context.Context, o *upload, place target.Depot, files [][]backupplan.Stored,
	progress func()) ([]backupplan.LocalVolume, error) {
	began := u.Now()
	stream, err := u.Capture(ctx, o.PeerID, o.Job)
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	for reader := (&filejob.FrameReader{From: stream}); ; progress() {
		kind, payload, err := reader.Next()
		switch {
		case err != nil:
			return nil, err
		case kind == filejob.Results:
			return o.states(payload, files, began, u.Now(), u.Nodes.Self)
		case kind != filejob.Begin:
			continue
		}
		name := string(payload)
		i := slices.IndexFunc(o.Job.Volumes, func(v filejob.Volume) bool {
			suffix, found := strings.CutPrefix(name, v.Stem)
			return found && fileSuffix.MatchString(suffix)
		})
		if i < 0 {
			return nil, fmt.Errorf("the node has sent the unexpected file %.100q", name)
		}
		stored, err := o.store(ctx, place, name, reader, progress)
		if err != nil {
			return nil, err
		}
		files[i] = append(files[i], stored)
	}
}

// store uploads the frames of one file.
func (o *upload) store(ctx context.Context, place target.Depot, name string, reader *filejob.FrameReader,
	progress func()) (backupplan.Stored, error) {
	return integrity.Put(ctx, place, name, 0, func(to io.Writer) error {
		for ; ; progress() {
			kind, payload, err := reader.Next()
			if err != nil || kind == filejob.End {
				return err
			}
			if kind == filejob.Data {
				if _, err := to.Write(payload); err != nil {
					return err
				}
				o.uploaded.Add(int64(len(payload)))
			}
		}
	})
}

// states extends the chains of the volumes. They get one time, which is not before their last pass: the results may have waited behind the data.
func (o *upload) states(text []byte, files [][]backupplan.Stored, began, ended time.Time,
	self string) (after []backupplan.LocalVolume, err error) {
	var results []Result
	if err := json.Unmarshal(text, &results); err != nil || len(results) != len(files) {
		return nil, errors.New("the node has sent unreadable results")
	}
	for i, result := range results {
		chain := backupplan.Chain{Began: began, Full: len(files[i]), To: o.To, For: o.Job.For}
		if !result.Full && o.Job.Volumes[i].After != "" {
			chain = *o.Before[i].Newest
		}
		chain.Files = slices.Concat(chain.Files, files[i])
		if len(chain.Files) == 0 || !strings.HasSuffix(chain.Last(), filejob.TreeSuffix) {
			return nil, errors.New("the node has sent no list of files")
		}
		chain.Time = ended.Add(-max(min(results[0].Age, ended.Sub(began)), 0))
		chain.Bytes = result.Bytes
		after = append(after, backupplan.LocalVolume{
			Run: o.Run, Newest: &chain, Pause: result.Pause, Inconsistent: fmt.Sprintf("%.300s", result.Inconsistent),
			LeftOut: fmt.Sprintf("%.300s", result.LeftOut),
		})
		if o.PeerID == self { // a guest has no replicated volumes
			after[i].With = result.With
		}
	}
	return after, nil
}
