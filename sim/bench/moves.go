package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"shoal/runtime/replvol/control"
	"shoal/sim/lab"
)

// measureMoves injects faults into a database under pgbench's load. One more client commits a row every 5 ms: its stalls are the results,
// and none of its rows may be lost.
func measureMoves(ctx context.Context, s *session) (rows []Row, err error) {
	l, err := s.open(ctx, 3)
	if err != nil {
		return nil, err
	}
	m := &mover{Lab: l}
	if err := s.step("PostgreSQL on a replicated volume", func() (err error) { m.db, err = startDatabase(ctx, l); return err }); err != nil {
		return nil, err
	}
	const hasty = `{"spec":{"template":{"spec":{"tolerations":[{"key":"node.kubernetes.io/unreachable","operator":"Exists","effect":"NoExecute","tolerationSeconds":0}]}}}}`
	for _, figure := range []struct {
		what  string
		most  float64
		patch string
		take  func(context.Context, *lab.Ledger, *lab.Peer) (time.Duration, error)
	}{
		{"volume server killed → longest wait of a commit", 0.3, "",
			m.unnoticed(func(p *lab.Peer) error { return p.KillVolumes(control.RoleServe) })},
		{"volume server replaced → longest wait of a commit", 0.3, "", m.unnoticed(func(p *lab.Peer) error { return p.ReplaceVolumes(ctx) })},
		{"drain → first commit elsewhere", 5, "", m.drain},
		{"host killed → first commit elsewhere", 10, "", m.kill},
		{"  with a toleration of 0", 6, hasty, m.kill},
	} {
		var taken []time.Duration
		err := s.step(figure.what, func() error {
			if figure.patch != "" {
				if err := m.patch(ctx, figure.patch); err != nil {
					return err
				}
			}
			for range s.times(3, 1) {
				took, err := m.underLoad(ctx, figure.most > 1, figure.take)
				taken = append(taken, took)
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return rows, err
		}
		rows = append(rows, Row{What: figure.what, Unit: "s", Measured: seconds(taken), Aim: Aim{Most: figure.most}})
	}
	return rows, nil
}

type mover struct {
	*lab.Lab
	db *lab.Database
}

// loadFor is how long pgbench runs before and after a fault, unless the fault stops it.
const loadFor = 3 * time.Second

// underLoad takes one measurement. Unless the database moves, no transaction may fail.
func (m *mover) underLoad(ctx context.Context, moves bool,
	take func(context.Context, *lab.Ledger, *lab.Peer) (time.Duration, error)) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	host, err := m.db.Host(ctx)
	if err = errors.Join(err, awaitCopies(ctx, m.Lab)); err != nil {
		return 0, err
	}
	timeout := time.Minute
	if moves {
		timeout = time.Second
	}
	ledger, benched := m.db.Write(ctx, 5*time.Millisecond, timeout), make(chan error, 1)
	defer ledger.Stop()
	go func() { _, err := pgbench(ctx, m.db, host, 4, 2*loadFor); benched <- err }()
	if _, err := ledger.Await(ctx, time.Now().Add(loadFor)); err != nil {
		return 0, err
	}
	took, err := take(ctx, ledger, host)
	_, failures := ledger.Counts()
	if err == nil && !moves {
		err = <-benched
		if failures > 0 {
			err = fmt.Errorf("%d transactions have failed", failures)
		}
	}
	if err == nil {
		_, err = ledger.Check(ctx)
	}
	return took, err
}

func (*mover) unnoticed(hurt func(*lab.Peer) error) func(context.Context, *lab.Ledger, *lab.Peer) (time.Duration, error) {
	return func(ctx context.Context, ledger *lab.Ledger, host *lab.Peer) (time.Duration, error) {
		begun := time.Now()
		if err := hurt(host); err != nil {
			return 0, err
		}
		_, err := ledger.Await(ctx, time.Now().Add(time.Second))
		gap, _ := ledger.Longest(begun)
		return gap, err
	}
}

// elsewhere returns the time from since until the first commit of a row that was sent after the database had left its host.
func elsewhere(ctx context.Context, ledger *lab.Ledger, since time.Time) (time.Duration, error) {
	gone := time.Now()
	took, err := ledger.Await(ctx, gone)
	return gone.Sub(since) + took, err
}

func (m *mover) drain(ctx context.Context, ledger *lab.Ledger, host *lab.Peer) (time.Duration, error) {
	begun := time.Now()
	if _, err := host.Command(ctx, "drain", host.Name); err != nil {
		return 0, err
	}
	if _, err := elsewhere(ctx, ledger, begun); err != nil {
		return 0, err
	}
	_, err := host.Command(ctx, "uncordon", host.Name)
	_, ended := ledger.Longest(begun) // kubectl may return later, because it polls for the pod's deletion once a second
	return ended.Sub(begun), err
}

func (m *mover) kill(ctx context.Context, ledger *lab.Ledger, host *lab.Peer) (time.Duration, error) {
	begun := time.Now()
	if err := m.Cut(host); err != nil {
		return 0, err
	}
	took, err := elsewhere(ctx, ledger, begun)
	if err != nil {
		return 0, err
	}
	if err := errors.Join(m.Reconnect(host), host.Boot(ctx)); err != nil {
		return 0, err
	}
	return took, awaitVoters(ctx, m.Lab)
}

func (m *mover) patch(ctx context.Context, patch string) error {
	_, err := m.Peers[0].Command(ctx, "patch", "statefulset", "postgres", "-p", patch)
	if err == nil {
		_, err = m.Peers[0].Command(ctx, "rollout", "status", "statefulset", "postgres", "--timeout=2m")
	}
	return err
}
