package proxies

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"shoal/mesh/gateway/control"
)

// logging is the name of a gateway that logs every request.
const logging = "gateway with access logs"

// measureAccessLogs compares two gateways on the workload with the highest rate. This process stands in for the peer, and writes the lines to a file.
func (r *rig) measureAccessLogs(ctx context.Context) (results []Result, err error) {
	w := workloads[0]
	if r.programs[generators[w.protocol]] == "" || ctx.Err() != nil {
		return nil, nil
	}
	var servers []*server
	for _, name := range []string{logging, gateway} {
		s, err := r.startProxy(ctx, name, r.backend)
		if err != nil {
			return nil, err
		}
		defer s.stop()
		servers = append(servers, s)
	}
	client := control.New(servers[0].socket())
	defer client.Close()
	stream, err := client.AccessLogs(ctx)
	if err != nil {
		return nil, err
	}
	saved := make(chan error, 1)
	go func() { saved <- save(stream, filepath.Join(servers[0].Dir, "access.log")) }()
	var taken samples
	err = r.Step("full access logs", func() (err error) {
		taken, err = r.takeTurns(ctx, servers, w.traffic, true)
		servers[0].stop() // this ends the stream, after the last lines
		return errors.Join(err, <-saved)
	})
	if err != nil {
		return nil, err
	}
	const against = "without logs"
	return []Result{{
		What: "requests through the gateway with full access logs, " + w.name, Unit: "/s",
		Measured: taken.rates[logging], Against: against, Reference: taken.rates[gateway], LeastRatio: 0.9,
	}, {
		What: "  CPU time per request with full access logs", Unit: "µs",
		Measured: taken.costs[logging], Against: against, Reference: taken.costs[gateway],
	}}, nil
}

// save writes the stream to a file until the stream ends. A gateway that drops lines would look fast, so a dropped line is an error.
func save(stream *control.LogStream, path string) error {
	defer stream.Close()
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	for empty := true; ; empty = false {
		batch, err := stream.Next()
		if err != nil && empty {
			return fmt.Errorf("the gateway logged nothing: %w", err)
		} else if err != nil {
			return nil // the gateway has exited
		}
		if _, notice, dropped := bytes.Cut(batch.Entries, []byte(" F # ")); dropped {
			notice, _, _ = bytes.Cut(notice, []byte("\n"))
			return fmt.Errorf("the access log is incomplete: %s", notice)
		}
		if _, err := file.Write(batch.Entries); err != nil {
			return err
		}
	}
}
