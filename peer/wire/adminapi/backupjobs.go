package adminapi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// BackupJobCalls read backups for a client, whose binary cannot decode them. The Kubernetes API offers them too.
type BackupJobCalls interface {
	// Run runs a job on the peer's host, and reports each line of its output.
	Run(ctx context.Context, job BackupJob, progress func(string)) error
}

// BackupAction selects the command that a BackupJob runs.
type BackupAction string

// The actions, which are named after the subcommands of `peer backup`.
const (
	CheckBackup   BackupAction = "check"
	ListVolumes   BackupAction = "list-volumes"
	RestoreVolume BackupAction = "restore-volume"
)

// BackupJob is a command that reads a backup location. The peer holds its secrets only in memory, and only until the job ends.
type BackupJob struct {
	Action BackupAction `json:"action"`
	// Location is a bucket, or an absolute path on the peer's host. It defaults to the setting backup-to.
	Location string `json:"location,omitempty"`
	// Claim is for RestoreVolume without the flags all and node.
	Claim string `json:"claim,omitempty"`
	// Flags are those of the command, by name. Times without a zone are in UTC.
	Flags map[string]string `json:"flags,omitempty"`
	// Key is the text of the key file.
	Key string `json:"key,omitempty"`
	// Bucket replaces the cluster's Secret backup-bucket, and has the same keys.
	Bucket map[string][]byte `json:"bucket,omitempty"`
}

const backupJobsPath = backupsPath + "/jobs"

// BackupJobs returns the calls that read backups.
func (c *Client) BackupJobs() BackupJobCalls { return backupJobClient{c} }

type backupJobClient struct{ *Client }

func (c backupJobClient) Run(ctx context.Context, job BackupJob, progress func(string)) error {
	err := c.change(ctx, backupJobsPath, job, progress)
	// For 0.7: its peers refuse the flag allow before they begin the job.
	if err != nil && job.Flags["allow"] == "inconsistent" && strings.Contains(err.Error(), "the peer does not know the flag --allow of") {
		job.Flags = maps.Clone(job.Flags)
		delete(job.Flags, "allow")
		job.Flags[formerAllowFlag] = "true"
		return c.change(ctx, backupJobsPath, job, progress)
	}
	return err
}

// For 0.7: its jobs have this flag, with true or false, instead of allow.
const formerAllowFlag = "allow-inconsistent"

// withTodaysFlags replaces formerAllowFlag.
func (j BackupJob) withTodaysFlags() BackupJob {
	j.Flags = maps.Clone(j.Flags)
	if j.Flags[formerAllowFlag] == "true" {
		j.Flags["allow"] = "inconsistent"
	}
	delete(j.Flags, formerAllowFlag)
	return j
}

// jobFlags are the flags that a job may give the command of each action.
var jobFlags = map[BackupAction][]string{
	CheckBackup:   {"at"},
	ListVolumes:   {"of", "type", "output"},
	RestoreVolume: {"all", "node", "to", "of", "at", "class", "allow", "wait", "yes", "dry-run"},
}

// Args returns the command line with which a node's binary runs the job. own are further flags, which the client cannot choose.
func (j BackupJob) Args(own ...string) ([]string, error) {
	flags, known := jobFlags[j.Action]
	if !known {
		return nil, fmt.Errorf("the peer does not know the action %q: upgrade the cluster", j.Action)
	}
	args := slices.Concat([]string{"backup", string(j.Action)}, own)
	for _, name := range slices.Sorted(maps.Keys(j.Flags)) {
		if !slices.Contains(flags, name) {
			return nil, fmt.Errorf("the peer does not know the flag --%s of %s: upgrade the cluster", name, j.Action)
		}
		args = append(args, "--"+name+"="+j.Flags[name])
	}
	args = append(args, "--")
	if j.Claim != "" {
		args = append(args, j.Claim)
	}
	return append(args, j.Location), nil
}
