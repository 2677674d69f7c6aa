package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"
	"time"

	"shoal/internal/renamed"
	"shoal/peer/wire/levelcheck"
)

// ErrRunning means that another peer process serves this data directory.
var ErrRunning = errors.New("a peer is running on this data directory already")

// Run serves calls on the listener until ctx ends. Calls in progress then have one second to finish.
func Run(ctx context.Context, listener net.Listener, calls Calls, logger *slog.Logger) error {
	server := &http.Server{
		Handler: levelcheck.Before(handler(calls)), ReadHeaderTimeout: 10 * time.Second,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ErrorLog:    slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
	drained := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(drained)
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = server.Shutdown(grace)
		_ = server.Close()
	})
	err := server.Serve(listener)
	if !stop() {
		<-drained // `peer leave` stops the process, so its last line must be sent first
		return nil
	}
	return fmt.Errorf("administration socket: %w", err)
}

func handler(calls Calls) http.Handler {
	mux := http.NewServeMux()
	handleStatusAndSettings(mux, calls)
	handleBackups(mux, calls)
	handleCluster(mux, calls)
	handleMaintenance(mux, calls.Maintenance)
	handleNode(mux, calls)
	handleChecks(mux, calls.Checks)
	handlePulls(mux, calls.Pulls)
	handleDisks(mux, calls.Disks)
	handlePrograms(mux, calls)
	handlePlacements(mux, calls.Placements)
	handleVolumes(mux, calls.Volumes)
	handleVolumeRestores(mux, calls.Volumes)
	handleVolumeData(mux, calls.VolumeData)
	handleRestores(mux, calls.Restores)
	// Profiles of CPU and memory, for go tool pprof over the socket (CONTRIBUTING.md).
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	if calls.Unavailable == nil {
		return mux
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if found, _ := mux.Handler(r); found == (notOffered{}) {
			refuse(w, http.StatusNotImplemented, calls.Unavailable)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// notOffered rejects the calls of a nil group in Calls.
type notOffered struct{}

func (notOffered) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	refuse(w, http.StatusNotImplemented, errNotAvailable)
}

// offered returns available. If that is false, it registers notOffered for the patterns.
func offered(mux *http.ServeMux, available bool, patterns ...string) bool {
	if !available {
		for _, pattern := range patterns {
			mux.Handle(pattern, notOffered{})
		}
	}
	return available
}

// handleStatusAndSettings serves the calls that the Kubernetes API offers too.
func handleStatusAndSettings(mux *http.ServeMux, calls Calls) {
	if state := calls.State; offered(mux, state != nil, "GET "+statusPath) {
		handleGet(mux, statusPath, state.Status)
	}
	if calls.Diagnosis != nil { // otherwise the client falls back to the status
		handleGet(mux, diagnosisPath, calls.Diagnosis.Diagnose)
	}
	if settings := calls.Settings; offered(mux, settings != nil, settingsPath) {
		handleGet(mux, settingsPath, settings.List)
		handleChange(mux, settingsPath, func(ctx context.Context, c change, progress func(string)) error {
			// For 0.7: its client sends the former name of a setting. Today's client refuses that name itself.
			return settings.Set(ctx, renamed.Setting(c.Name), c.Value, progress)
		})
	}
}

// handleBackups serves calls that the Kubernetes API offers too.
func handleBackups(mux *http.ServeMux, calls Calls) {
	if backups := calls.Backups; offered(mux, backups != nil, "POST "+backupPath, backupsPath) {
		mux.HandleFunc("POST "+backupPath, func(w http.ResponseWriter, r *http.Request) { serveBackup(w, r, backups.Write) })
		handleGet(mux, backupsPath, backups.List)
		mux.HandleFunc("POST "+backupsPath, func(w http.ResponseWriter, r *http.Request) {
			stream(w, func(progress func(string)) ([]Image, error) { return nil, backups.Make(r.Context(), progress) })
		})
	}
	if offered(mux, calls.BackupJobs != nil, backupJobsPath) {
		handleChange(mux, backupJobsPath, func(ctx context.Context, job BackupJob, progress func(string)) error {
			return calls.BackupJobs.Run(ctx, job.withTodaysFlags(), progress)
		})
	}
}

// handleCluster serves the calls that need no node: leaving, recovery and gossip hints.
func handleCluster(mux *http.ServeMux, calls Calls) {
	if offered(mux, calls.Departure != nil, "POST "+leavePath) {
		mux.HandleFunc("POST "+leavePath, func(w http.ResponseWriter, r *http.Request) {
			departure := calls.Departure
			if r.URL.Query().Get(loseDataQuery) == "true" && calls.ForcedDeparture != nil {
				departure = calls.ForcedDeparture
			}
			stream(w, func(progress func(string)) ([]Image, error) { return nil, departure.Leave(r.Context(), progress) })
		})
	}
	if recovery := calls.Recovery; offered(mux, recovery != nil, "GET "+lossesPath, "POST "+recoverPath) {
		handleGet(mux, lossesPath, recovery.Losses)
		handleChange(mux, recoverPath, func(ctx context.Context, c change, progress func(string)) error {
			return recovery.Recover(ctx, c.Shards, progress)
		})
	}
	handleEmptyRecovery(mux, calls.EmptyRecovery)
	if gossip := calls.Gossip; offered(mux, gossip != nil, "POST "+hintPath) {
		handleChange(mux, hintPath, func(ctx context.Context, c change, _ func(string)) error { return gossip.Hint(ctx, c.Addresses) })
	}
}

// handleNode serves the calls that need a node and an API server.
func handleNode(mux *http.ServeMux, calls Calls) {
	if images := calls.Images; offered(mux, images != nil, imagesPath) {
		handleGet(mux, imagesPath, images.List)
		mux.HandleFunc("POST "+imagesPath, func(w http.ResponseWriter, r *http.Request) {
			streamUpload(w, r, func(progress func(string)) ([]Image, error) { return images.Import(r.Context(), r.Body, progress) })
		})
	}
	if keys := calls.Keys; offered(mux, keys != nil, keysPath, revokePath, trustPath) {
		handleGet(mux, keysPath, keys.States)
		handleChange(mux, keysPath, func(ctx context.Context, c change, progress func(string)) error {
			return keys.Rotate(ctx, c.Name, c.Finish, progress)
		})
		handleChange(mux, revokePath, func(ctx context.Context, c change, progress func(string)) error {
			return keys.RevokePeer(ctx, c.Name, progress)
		})
		mux.HandleFunc("GET "+revokePath, func(w http.ResponseWriter, r *http.Request) {
			revocation, err := keys.CheckRevoke(r.Context(), r.FormValue("peer"))
			respond(w, revocation, err)
		})
		handleChange(mux, trustPath, func(ctx context.Context, c change, progress func(string)) error {
			return keys.SetTrust(ctx, c.Name, c.Value, c.Apply, progress)
		})
	}
	if audits := calls.Audits; offered(mux, audits != nil, "GET "+auditPath) {
		handleGet(mux, auditPath, audits.Audit)
	}
}

// handlePlacements serves a call that the Kubernetes API offers too.
func handlePlacements(mux *http.ServeMux, placements PlacementCalls) {
	if offered(mux, placements != nil, "GET "+placementPath) {
		mux.HandleFunc("GET "+placementPath, func(w http.ResponseWriter, r *http.Request) {
			placement, err := placements.Explain(r.Context(), r.FormValue("namespace"), r.FormValue("pod"))
			respond(w, placement, err)
		})
	}
}

// handleGet serves a call without arguments that has one JSON response.
func handleGet[T any](mux *http.ServeMux, path string, call func(context.Context) (T, error)) {
	mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
		result, err := call(r.Context())
		respond(w, result, err)
	})
}

// handleChange serves a call that takes a JSON request and streams its progress.
func handleChange[T any](mux *http.ServeMux, path string, call func(context.Context, T, func(string)) error) {
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var request T
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			refuse(w, http.StatusBadRequest, fmt.Errorf("unreadable request: %w", err))
			return
		}
		stream(w, func(progress func(string)) ([]Image, error) {
			return nil, call(r.Context(), request, progress)
		})
	})
}

// errorTrailer is the HTTP trailer for an error that occurs after the response has begun.
const errorTrailer = "Shoal-Error"

func serveBackup(w http.ResponseWriter, r *http.Request, call func(context.Context, string, io.Writer) error) {
	var request change
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		refuse(w, http.StatusBadRequest, fmt.Errorf("unreadable request: %w", err))
		return
	}
	serveBytes(w, func() error { return call(r.Context(), request.Passphrase, w) })
}

// serveBytes serves a call that writes the response's body itself.
func serveBytes(w http.ResponseWriter, write func() error) {
	w.Header().Set("Trailer", errorTrailer)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.WriteHeader(http.StatusOK) // or an error before the first byte would be sent as a header
	if err := write(); err != nil {
		w.Header().Set(errorTrailer, strings.ReplaceAll(err.Error(), "\n", "; "))
	}
}

var errNotAvailable = errors.New("not available yet: the peer is starting, or was built without it")

func refuse(w http.ResponseWriter, status int, err error) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(event{Error: err.Error()})
}

func respond(w http.ResponseWriter, body any, err error) {
	if err != nil {
		refuse(w, http.StatusInternalServerError, err)
		return
	}
	_ = json.NewEncoder(w).Encode(body) // an error means that the client is gone
}

// stream runs a long call and writes one JSON line per progress report.
func stream(w http.ResponseWriter, run func(progress func(string)) ([]Image, error)) {
	control := http.NewResponseController(w)
	_ = control.EnableFullDuplex() // progress is written while the tarball is read
	encoder := json.NewEncoder(w)
	send := func(e event) {
		if encoder.Encode(e) == nil {
			_ = control.Flush()
		}
	}
	images, err := run(func(line string) { send(event{Progress: line}) })
	last := event{Images: images, Done: true}
	if err != nil {
		last.Error = err.Error()
	}
	send(last)
}

// drainTime is how long a client has to read a result and to stop sending.
const drainTime = 5 * time.Second

// streamUpload is stream for a call that may finish before it has read its body. If the connection were closed then, the client's
// next write would fail, and hide the result.
func streamUpload(w http.ResponseWriter, r *http.Request, run func(progress func(string)) ([]Image, error)) {
	stream(w, run)
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(drainTime)) // without one, the caller's close ends the read
	_, _ = io.Copy(io.Discard, r.Body)                                           // the result is sent
}
