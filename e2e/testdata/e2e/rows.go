package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	// rowInterval is how often a table gets a row that nobody asked for, so that two writers cannot miss each other.
	rowInterval = 200 * time.Millisecond
	// rowsStopTime is how long a table is still written after SIGTERM.
	rowsStopTime = 2 * time.Second
)

// table is a file of rows "NUMBER WRITER", where WRITER is unique to the process.
type table struct {
	mu     sync.Mutex
	file   *os.File
	writer string
	last   int
}

func (t *table) append() (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last++
	row := fmt.Sprintf("%d %s\n", t.last, t.writer)
	if _, err := t.file.WriteString(row); err != nil {
		return "", err
	}
	return row, t.file.Sync()
}

// serveRows stands for a database. Each response begins with a line that has the name of the volume.
func serveRows(ctx context.Context, dir, volume string) error {
	name := filepath.Join(dir, "rows")
	file, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	t := &table{file: file, writer: host + "/" + rand.Text()[:6]}
	respond := func(content func() (string, error)) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			if text, err := content(); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			} else {
				fmt.Fprintf(w, "%s\n%s", volume, text)
			}
		}
	}
	mux := http.NewServeMux()
	mux.Handle("/append", respond(t.append))
	mux.Handle("/rows", respond(func() (string, error) {
		t.mu.Lock()
		defer t.mu.Unlock()
		rows, err := os.ReadFile(name)
		return string(rows), err
	}))
	failed := make(chan error, 1)
	go func() {
		failed <- (&http.Server{Addr: ":8080", Handler: mux, ReadHeaderTimeout: time.Minute}).ListenAndServe()
	}()
	stopped := make(chan struct{})
	context.AfterFunc(ctx, func() { time.AfterFunc(rowsStopTime, func() { close(stopped) }) })
	for {
		if _, err := t.append(); err != nil {
			return err
		}
		select {
		case err := <-failed:
			return err
		case <-stopped:
			return nil
		case <-time.After(rowInterval):
		}
	}
}
