package client

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"shoal/peer/backup/target"
	"shoal/peer/wire/adminapi"
)

// echoJobs reports a job instead of running it.
type echoJobs struct{}

func (echoJobs) Run(_ context.Context, job adminapi.BackupJob, progress func(string)) error {
	args, err := job.Args()
	progress(fmt.Sprintf("%s|%s|%s", strings.Join(args, " "), strings.TrimSpace(job.Key), job.Bucket[target.SecretKeyName]))
	return err
}

func TestClientHasAPeerReadTheBackups(t *testing.T) {
	useCluster(t, adminapi.Remote(adminapi.Calls{BackupJobs: echoJobs{}}, func(r *http.Request) bool {
		return r.Header.Get("Authorization") == "Bearer admin"
	}))
	t.Chdir(t.TempDir())
	t.Setenv(target.AccessKeyName, "reader")
	t.Setenv(target.SecretKeyName, "secret")
	t.Setenv("AWS_CA_BUNDLE", "")
	for name, content := range map[string]string{"key": "\uFEFFAGE-SECRET-KEY-1X\r\n", "public": "age1x"} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for line, want := range map[string]string{
		"backup check --key-file key":                             "backup check -- |AGE-SECRET-KEY-1X|secret\n",
		"backup check /mnt --key-file key --at 2d":                "backup check --at=2d -- /mnt|AGE-SECRET-KEY-1X|\n",
		"backup list-volumes s3://backups --key-file key":         "backup list-volumes --output=text -- s3://backups|AGE-SECRET-KEY-1X|secret\n",
		"backup restore-volume shop/db --key-file key":            "--yes=false -- shop/db |",
		"backup restore-volume shop/db --key-file key --yes":      "--yes=true -- shop/db |",
		"backup restore-volume a/b --key-file key -y --dry-run":   "--yes=false -- a/b |",
		"backup restore-volume --all /mnt --key-file key -y":      "--dry-run=false --wait=0s --yes=true -- /mnt|",
		"backup restore-volume --key-file key":                    "the claim is missing",
		"backup list-volumes /mnt --key-file key -o json":         "backup list-volumes --output=json -- /mnt|",
		"backup restore-volume shop/db /mnt --key-file key --yes": "--yes=true -- shop/db /mnt|",
		"backup check":                               "--key-file is missing",
		"backup check --key-file public":             "holds no secret key",
		"backup check backups --key-file key":        "an absolute path on the nodes",
		"backup check --key-file key --context anna": "system:masters",
		"backup restore-cluster backups root@a":      `location: "backups" is not an absolute path`,
		"backup --help":                              "restore-cluster",

		"backup restore-volume a/b --key-file key --allow inconsistent": "--allow=inconsistent",
	} {
		if out, err := runClient(t, strings.Fields(line)...); !strings.Contains(fmt.Sprint(out, err), want) {
			t.Errorf("peer %s: %v\n%s", line, err, out)
		}
	}
}

func TestTimesReachThePeerWithTheirZone(t *testing.T) {
	now := time.Date(2026, 12, 24, 20, 0, 0, 0, time.FixedZone("", 5*3600+1800))
	for text, want := range map[string]string{
		"2d": "2d", "2026-12-24T03:00Z": "2026-12-24T03:00Z", "yesterday 14:30": "2026-12-23T14:30+05:30", "19:00:05": "2026-12-24T19:00:05+05:30",
		"19:00:05.5": "2026-12-24T19:00:05.5+05:30", "2026-12-24 03:00 UTC": "2026-12-24 03:00 UTC",
	} {
		if got, err := withZone(text, now); got != want || err != nil {
			t.Errorf("%s: %s, %v", text, got, err)
		}
	}
}
