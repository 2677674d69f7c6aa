package backupadmin

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"shoal/peer/backup/target"
	"shoal/peer/wire/adminapi"
)

// Jobs implements adminapi.BackupJobCalls. A job is a child process, so the key and the memory that a backup costs end with it.
type Jobs struct{ Service }

// Run implements adminapi.BackupJobCalls.
func (b Jobs) Run(ctx context.Context, job adminapi.BackupJob, progress func(string)) error {
	if job.Location == "" {
		settings, _, err := b.Records.BackupBook().Backups(ctx)
		if err != nil {
			return err
		}
		job.Location = cmp.Or(settings.To, settings.Suspended)
		if job.Location == "" {
			return errors.New("the cluster has no backup-to: name the location of the backups")
		}
	}
	if _, err := target.ParseAddress(job.Location); err != nil {
		return err
	}
	credentials := target.FromSecret(job.Bucket)
	if target.IsBucket(job.Location) && credentials.AccessKey == "" {
		serving, err := b.Serving()
		if err != nil {
			return err
		}
		if credentials, err = serving.Scheduler.Source.Credentials(ctx); err != nil {
			return err
		}
	}
	if err := runBackupJob(ctx, "/proc/self/exe", b.DataDir, job, credentials, progress); err != nil {
		return fmt.Errorf("node %s: %w", b.Self.Name, err)
	}
	return nil
}

// jobStopTime is how long an interrupted job has to remove its temporary files.
const jobStopTime = 30 * time.Second

func runBackupJob(ctx context.Context, program, dataDir string, job adminapi.BackupJob, with target.Credentials, progress func(string)) error {
	own := []string{"--data-dir=" + dataDir}
	if job.Key != "" {
		own = append(own, "--key-file=-")
	}
	args, err := job.Args(own...)
	if err != nil {
		return err
	}
	child := exec.CommandContext(ctx, program, args...)
	child.Args[0] = "peer"
	child.Cancel = func() error { return child.Process.Signal(os.Interrupt) }
	child.WaitDelay = jobStopTime
	child.Stdin = strings.NewReader(job.Key)
	child.Env = append(os.Environ(), "TZ=UTC",
		target.AccessKeyName+"="+with.AccessKey, target.SecretKeyName+"="+with.SecretKey, target.SessionTokenName+"="+with.SessionToken)
	if len(with.CA) > 0 {
		bundle, err := memoryFile(with.CA)
		if err != nil {
			return err
		}
		defer bundle.Close()
		child.ExtraFiles = []*os.File{bundle}
		child.Env = append(child.Env, "AWS_CA_BUNDLE=/proc/self/fd/3")
	}
	var complaint bytes.Buffer
	child.Stderr = &complaint
	output, err := child.StdoutPipe()
	if err == nil {
		err = child.Start()
	}
	if err != nil {
		return err
	}
	_ = os.WriteFile("/proc/"+strconv.Itoa(child.Process.Pid)+"/oom_score_adj", []byte("1000"), 0) // or it shares the peer's protection
	reportLines(output, progress)
	err = child.Wait()
	printed, failure, failed := strings.Cut("\n"+complaint.String(), "\npeer: ")
	reportLines(strings.NewReader(strings.TrimSpace(printed)), progress)
	if err != nil && failed {
		return errors.New(strings.TrimSpace(failure))
	}
	return err
}

func reportLines(from io.Reader, progress func(string)) {
	for lines := bufio.NewReader(from); ; {
		line, err := lines.ReadString('\n')
		if line != "" {
			progress(strings.TrimSuffix(line, "\n"))
		}
		if err != nil {
			return
		}
	}
}

func memoryFile(content []byte) (*os.File, error) {
	fd, err := unix.MemfdCreate("ca", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	file := os.NewFile(uintptr(fd), "ca")
	if _, err := file.Write(content); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
