// Package accesslog decides which requests the gateway logs, formats their lines, and holds the lines in memory until the peer reads them.
//
// A request never waits for the peer or a disk. A line that exceeds the rate for failures, or its namespace's share of the Queue, is dropped, and a
// note in the log counts it.
package accesslog

import (
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"shoal/mesh/gateway/table"
)

// A source without a full log gets so many lines for failed requests.
const (
	failuresPerSecond = 10
	failureBurst      = 100
)

// Logger logs the requests of one rule. A nil Logger wants none.
type Logger struct {
	config   table.AccessLog
	queue    *Queue
	failures *rate.Limiter
}

// Logger returns nil if config is nil. The loggers of a source share one rate limit, for as long as each new table has the source.
func (q *Queue) Logger(config *table.AccessLog) *Logger {
	if config == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.failureRates[config.Source] == nil {
		q.failureRates[config.Source] = rate.NewLimiter(failuresPerSecond, failureBurst)
	}
	return &Logger{config: *config, queue: q, failures: q.failureRates[config.Source]}
}

// isFailure excludes denials: they are the access policy's purpose, and browsers get a 401 before each basic authentication.
func isFailure(status int, cause string) bool {
	return cause != "" && status != http.StatusUnauthorized && status != http.StatusForbidden
}

// Wants reports whether an Entry with this status and cause is logged.
func (l *Logger) Wants(status int, cause string) bool {
	return l != nil && (l.config.All || isFailure(status, cause))
}

// Add logs a request that has just finished, and that the logger Wants. It does not keep the entry.
func (l *Logger) Add(e *Entry) {
	key := logKey{l.config.Source, isFailure(e.Status, e.Cause)}
	ended := time.Now()
	if !l.config.All && !l.failures.AllowN(ended, 1) {
		l.queue.drop(key, droppedByRate, ended)
		return
	}
	var buffer [512]byte
	l.queue.add(key, e.appendLine(appendEntryStart(buffer[:0], ended, key.failed), ended), ended)
}
