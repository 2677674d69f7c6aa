package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"filippo.io/age"

	"shoal/internal/sleep"
	"shoal/peer/host/datadir"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/sim/lab"
)

const (
	backupFiles = 50_000
	backupBytes = 512 << 20
	archiver    = "tar | zstd | age"
)

// backupRig is one peer with a local volume, and a directory for its backups.
type backupRig struct {
	lab                 *lab.Lab
	peer                *lab.Peer
	volume, target, key string
	scratch             string // for the reference
	identity            *age.X25519Identity
}

// withBackupRig gives a measurement a new lab.
func withBackupRig(measure func(*backupRig, context.Context, *session) ([]Row, error)) func(context.Context, *session) ([]Row, error) {
	return func(ctx context.Context, s *session) (rows []Row, err error) {
		l, err := s.openWithImage(ctx, 1)
		if err != nil {
			return nil, err
		}
		r := &backupRig{
			lab: l, peer: l.Peers[0], target: filepath.Join(l.Dir, "backups"), key: filepath.Join(l.Dir, "key"), scratch: filepath.Join(l.Dir, "tar"),
		}
		if err := s.step("a local volume, and a directory for its backups", func() error { return r.open(ctx) }); err != nil {
			return nil, err
		}
		return measure(r, ctx, s)
	}
}

// measureSpeed takes turns with the reference. Both sync their output, and read from the page cache.
func (r *backupRig) measureSpeed(ctx context.Context, s *session) (rows []Row, err error) {
	if err := s.step("512 MiB in 50,000 files", func() error { return fillVolume(ctx, r.volume, backupBytes) }); err != nil {
		return nil, err
	}
	full := func(ctx context.Context) (time.Duration, error) { return r.backUp(ctx, true) }
	unchanged := func(ctx context.Context) (time.Duration, error) { return r.backUp(ctx, false) }
	for _, figure := range []struct {
		what, against string
		ratio         float64
		take          [2]func(context.Context) (time.Duration, error)
	}{
		{"full backup", archiver, 1.5, [2]func(context.Context) (time.Duration, error){full, timed(r.archive)}},
		{"backup without changes", "find -ls", 3, [2]func(context.Context) (time.Duration, error){unchanged, timed(r.list)}},
		{"restore", archiver, 1.5, [2]func(context.Context) (time.Duration, error){r.restore, r.extract}},
	} {
		var times [2][]time.Duration
		err := s.step(figure.what, func() error {
			for turn := range 2 * s.times(3, 1) {
				took, err := figure.take[turn%2](ctx)
				times[turn%2] = append(times[turn%2], took)
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return rows, err
		}
		rows = append(rows, Row{
			What: figure.what, Unit: "s", Measured: seconds(times[0]), Against: figure.against, Reference: seconds(times[1]),
			Aim: Aim{Ratio: figure.ratio},
		})
	}
	return rows, nil
}

func (r *backupRig) measureMemory(ctx context.Context, s *session) ([]Row, error) {
	var peaks []float64
	for _, total := range []int{backupBytes, 10 * backupBytes} {
		err := s.step(fmt.Sprintf("a full backup of %d MiB in 50,000 files", total>>20), func() error {
			if err := fillVolume(ctx, r.volume, total); err != nil {
				return err
			}
			peak, err := r.peakOfBackup(ctx)
			peaks = append(peaks, peak)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return []Row{{
		What: "peak memory of a backup of 5 GiB", Unit: "MiB", Measured: sampleOf(peaks[1:]), Against: "512 MiB", Reference: sampleOf(peaks[:1]),
		Aim: Aim{Ratio: 1.5},
	}}, nil
}

func timed(work func(context.Context) error) func(context.Context) (time.Duration, error) {
	return func(ctx context.Context) (time.Duration, error) {
		began := time.Now()
		err := work(ctx)
		return time.Since(began), err
	}
}

func (r *backupRig) run(ctx context.Context, lines ...string) (out string, err error) {
	for _, line := range lines {
		if out, err = r.peer.Command(ctx, strings.Fields(line)...); err != nil {
			break
		}
	}
	return strings.TrimSpace(out), err
}

func (r *backupRig) open(ctx context.Context) error {
	api, err := client(r.lab, 0)
	if err != nil {
		return err
	}
	if r.identity, err = age.GenerateX25519Identity(); err != nil {
		return err
	}
	if err := errors.Join(os.Mkdir(r.target, 0o700), os.WriteFile(r.key, []byte(r.identity.String()), 0o600)); err != nil {
		return err
	}
	if _, err := claimAndPod(ctx, api, "files", "local", r.peer.Name); err != nil {
		return err
	}
	r.volume, err = r.run(ctx, "set backup-key "+r.identity.Recipient().String(), "set backup-schedule 720h", "set backup-retention 1",
		"set backup-to "+r.target, "backup create --wait", "delete pod files --now", "get pv -o jsonpath={.items[0].spec.local.path}")
	return err
}

// fillVolume writes files that compress to about half, and lets them settle.
func fillVolume(ctx context.Context, dir string, total int) error {
	random := rand.NewChaCha8([32]byte{})
	content := bytes.Repeat([]byte("the same words "), total/backupFiles/15+1)[:total/backupFiles]
	for n := range backupFiles {
		_, _ = random.Read(content[:len(content)/2]) // it cannot fail
		path := filepath.Join(dir, strconv.Itoa(n/250), strconv.Itoa(n))
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644), ctx.Err()); err != nil {
			return err
		}
	}
	return errors.Join(shell(ctx, nil, nil, "sync -f "+dir), sleep.For(ctx, 3*time.Second))
}

var peakMemory = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

// backUp returns the time from the cluster's export to the manifest.
func (r *backupRig) backUp(ctx context.Context, full bool) (time.Duration, error) {
	if full {
		if err := os.RemoveAll(datadir.Dir(r.peer.Dir).BackupIndexes()); err != nil {
			return 0, err
		}
	}
	report, err := r.create(ctx)
	return report.Finished.Sub(report.Backup.Time), err
}

// peakOfBackup takes a full backup, and returns the peak memory of the process that reads the files, in MiB.
func (r *backupRig) peakOfBackup(ctx context.Context) (peak float64, err error) {
	watching, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for pid := 0; sleep.For(watching, 20*time.Millisecond) == nil; {
			if pid == 0 {
				pid = lab.CaptureProcess(r.peer)
			}
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // it may not run
			if match := peakMemory.FindSubmatch(status); match != nil {
				kilobytes, _ := strconv.ParseFloat(string(match[1]), 64)
				peak = max(peak, kilobytes/1024)
			}
		}
	})
	_, err = r.backUp(ctx, true)
	stop()
	watcher.Wait()
	if err == nil && peak == 0 {
		err = errors.New("the backup's process was not seen")
	}
	return peak, err
}

func (r *backupRig) create(ctx context.Context) (backupplan.Report, error) {
	text, err := r.run(ctx, "backup create --wait", "backup list -o json")
	status := adminapi.BackupStatus{Runs: &backupplan.Runs{}}
	if err == nil {
		err = json.Unmarshal([]byte(text), &status)
	}
	return status.Runs.Last, err
}

// moveAway clears a path. Deleting its tree would slow down later measurements: the disk discards its blocks, and ext4 may skip its
// inodes one by one.
func (r *backupRig) moveAway(ctx context.Context, dir string) error {
	return shell(ctx, nil, nil, fmt.Sprintf("mkdir -p %[1]s && mv %[1]s $(mktemp -d -p %[2]s) && sync -f %[2]s", dir, r.lab.Dir))
}

func (r *backupRig) restore(ctx context.Context) (time.Duration, error) {
	if err := r.moveAway(ctx, r.volume); err != nil {
		return 0, err
	}
	return timed(func(ctx context.Context) error {
		_, err := r.run(ctx, "backup restore-volume default/files "+r.target+" --key-file "+r.key+" --yes")
		return err
	})(ctx)
}

func shell(ctx context.Context, in io.Reader, out io.Writer, script string) error {
	var complaint bytes.Buffer
	command := exec.CommandContext(ctx, "bash", "-o", "pipefail", "-c", script)
	command.Stdin = in
	command.Stdout = out
	command.Stderr = &complaint
	if err := command.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, &complaint)
	}
	return nil
}

// archive is the reference. Its last step is the library of the age command.
func (r *backupRig) archive(ctx context.Context) error {
	file, err := os.Create(r.scratch + ".age")
	if err != nil {
		return err
	}
	encrypted, err := age.Encrypt(file, r.identity.Recipient())
	if err != nil {
		return errors.Join(err, file.Close())
	}
	return errors.Join(shell(ctx, nil, encrypted, "tar -C "+r.volume+" -c . | zstd"), encrypted.Close(), file.Sync(), file.Close())
}

func (r *backupRig) extract(ctx context.Context) (time.Duration, error) {
	file, err := os.Open(r.scratch + ".age")
	if err != nil {
		return 0, err
	}
	defer file.Close()
	if err := errors.Join(r.moveAway(ctx, r.scratch), os.Mkdir(r.scratch, 0o700)); err != nil {
		return 0, err
	}
	return timed(func(ctx context.Context) error {
		decrypted, err := age.Decrypt(file, r.identity)
		if err != nil {
			return err
		}
		return shell(ctx, decrypted, nil, fmt.Sprintf("zstd -d | tar -C %[1]s -x && sync -f %[1]s", r.scratch))
	})(ctx)
}

func (r *backupRig) list(ctx context.Context) error {
	return shell(ctx, nil, nil, "find "+r.volume+" -ls")
}

// measureStalls backs up PostgreSQL while pgbench writes to all parts of its tables. backup-max-pause has its default.
func (r *backupRig) measureStalls(ctx context.Context, s *session) (rows []Row, err error) {
	scale := s.times(140, 16) // 15 MiB each
	var db *lab.Database
	err = s.step(fmt.Sprintf("PostgreSQL with %d MiB on a local volume", 15*scale), func() error {
		if _, err := r.run(ctx, "set keep-deleted off", "delete pvc files"); err != nil {
			return err
		}
		if _, err := r.lab.LoadPostgres(ctx); err != nil {
			return err
		}
		if db, err = r.lab.StartDatabase(ctx, "default", "storageClassName: replicated", "storageClassName: local"); err != nil {
			return err
		}
		_, err = db.Run(ctx, r.peer, "pgbench", "-iq", "-I", "dtGp", "-s", strconv.Itoa(scale))
		return err
	})
	if err != nil {
		return nil, err
	}
	var pauses, stalls, usual []time.Duration
	err = s.step("backups under pgbench", func() error {
		for range s.times(3, 1) {
			var report backupplan.Report
			began := time.Now()
			stall, err := r.longestCommit(ctx, db, func() (err error) { report, err = r.create(ctx); return err })
			if err != nil {
				return err
			}
			span := time.Since(began)
			without, err := r.longestCommit(ctx, db, func() error { return sleep.For(ctx, min(span, 10*time.Second)) })
			if err != nil {
				return err
			}
			pauses = append(pauses, report.Items[0].Pause)
			stalls = append(stalls, stall)
			usual = append(usual, without)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return []Row{
		{What: fmt.Sprintf("pause of PostgreSQL with %d MiB under pgbench", 15*scale), Unit: "ms", Measured: milliseconds(pauses)},
		{What: "  longest commit during a backup", Unit: "ms", Measured: milliseconds(stalls), Against: "no backup", Reference: milliseconds(usual)},
	}, nil
}

// longestCommit runs pgbench during some work. Its log has a line for each transaction, whose third field is the latency in microseconds.
func (r *backupRig) longestCommit(ctx context.Context, db *lab.Database, work func() error) (longest time.Duration, err error) {
	prefix := r.scratch + ".pgbench"
	command := db.Command(ctx, "pgbench", "-n", "-c", "4", "-T", "3600", "-l", "--log-prefix", prefix)
	if err := r.peer.Host.Do(command.Start); err != nil {
		return 0, err
	}
	err = errors.Join(sleep.For(ctx, time.Second), work(), sleep.For(ctx, time.Second), command.Process.Kill())
	_ = command.Wait() // it was killed
	logs, _ := filepath.Glob(prefix + ".*")
	for _, log := range logs {
		text, failed := os.ReadFile(log)
		err = errors.Join(err, failed, os.Remove(log))
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); len(fields) > 3 {
				micros, _ := strconv.ParseInt(fields[2], 10, 64)
				longest = max(longest, time.Duration(micros)*time.Microsecond)
			}
		}
	}
	if err == nil && longest == 0 {
		err = errors.New("pgbench has logged no transaction")
	}
	return longest, err
}
