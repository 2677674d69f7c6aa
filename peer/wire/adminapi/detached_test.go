package adminapi

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"shoal/internal/testkit/polling"
)

// endlessMigration hands its context to the test, and runs until the context or the test ends.
type endlessMigration struct {
	VolumeDataCalls
	begun chan context.Context
	end   chan struct{}
}

func (m endlessMigration) Migrate(ctx context.Context, _ VolumeMigration, progress func(string)) error {
	m.begun <- ctx
	progress("copying")
	select {
	case <-ctx.Done():
	case <-m.end:
	}
	return ctx.Err()
}

func TestRemoteMigrationOutlivesItsConnection(t *testing.T) {
	for name, test := range map[string]struct {
		id                    string
		interrupts, continues bool
	}{
		"the connection is lost": {id: "one", continues: true},
		"the user interrupts":    {id: "one", interrupts: true},
		"the call has no ID":     {},
	} {
		t.Run(name, func(t *testing.T) {
			migration := endlessMigration{begun: make(chan context.Context, 1), end: make(chan struct{})}
			remote := Remote(Calls{VolumeData: migration}, func(*http.Request) bool { return true })
			requests := make(chan context.Context, 3)
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests <- r.Context()
				remote.ServeHTTP(w, r)
			}))
			server.EnableHTTP2 = true
			server.StartTLS()
			t.Cleanup(server.Close)
			t.Cleanup(func() { close(migration.end) })
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			cut := server.CloseClientConnections
			if test.interrupts {
				cut = cancel
			}
			peer := NewRemoteClient(server.Client(), server.URL)
			if err := peer.VolumeData().Migrate(ctx, VolumeMigration{CallID: test.id}, func(string) { cut() }); !errors.Is(err, ErrConnectionLost) {
				t.Errorf("the caller gets %v", err)
			}
			request := <-requests
			polling.Soon(t, "the peer has noticed", func(context.Context) error {
				if request.Err() == nil {
					return errors.New("the request goes on")
				}
				return nil
			})
			if err := peer.change(t.Context(), interruptPath, change{Name: "another"}, nil); err != nil {
				t.Errorf("interrupt a call that has ended: %v", err)
			}
			if err := (<-migration.begun).Err(); (err == nil) != test.continues {
				t.Errorf("the migration's context: %v", err)
			}
		})
	}
}
