package adminapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// jobArgs reports the command line of a job instead of running it.
type jobArgs struct{}

func (jobArgs) Run(_ context.Context, job BackupJob, progress func(string)) error {
	args, err := job.Args()
	progress(strings.Join(args, " "))
	return err
}

// runRestoreJob returns the lines that a restore with these flags reports.
func runRestoreJob(t *testing.T, peer http.Handler, flags map[string]string) string {
	t.Helper()
	var lines []string
	job := BackupJob{Action: RestoreVolume, Claim: "a/b", Location: "/mnt", Flags: flags}
	if err := NewClientOver(served{peer}).BackupJobs().Run(t.Context(), job, func(line string) { lines = append(lines, line) }); err != nil {
		t.Errorf("%v: %v", flags, err)
	}
	return strings.Join(lines, "\n")
}

// For 0.7: its client sends allow-inconsistent with every restore.
func TestJobsOfTheOldClient(t *testing.T) {
	peer := http.NewServeMux()
	handleBackups(peer, Calls{BackupJobs: jobArgs{}})
	for value, want := range map[string]string{
		"true":  "backup restore-volume --allow=inconsistent --yes=true -- a/b /mnt",
		"false": "backup restore-volume --yes=true -- a/b /mnt",
	} {
		if got := runRestoreJob(t, peer, map[string]string{"allow-inconsistent": value, "yes": "true"}); got != want {
			t.Errorf("allow-inconsistent=%s runs %q", value, got)
		}
	}
}

// For 0.7: its peers know only allow-inconsistent.
func TestJobsForAnOldPeer(t *testing.T) {
	peer := http.NewServeMux()
	handleChange(peer, backupJobsPath, func(_ context.Context, job BackupJob, progress func(string)) error {
		if job.Flags["allow"] != "" {
			return errors.New("node a: the peer does not know the flag --allow of restore-volume: upgrade the cluster")
		}
		progress(fmt.Sprint(job.Flags))
		return nil
	})
	if got := runRestoreJob(t, peer, map[string]string{"allow": "inconsistent", "yes": "true"}); got != "map[allow-inconsistent:true yes:true]" {
		t.Errorf("the peer ran %q", got)
	}
}
