package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal/cli/client"
	"shoal/peer/backup/catalog"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

func backupOf(claim, volume string, hour int) catalog.Version {
	at := time.Date(2027, 1, 1, hour, 0, 0, 0, time.UTC)
	item := backupplan.Item{Name: claim, Kind: backupplan.Replicated, Volume: volume, Time: at}
	chain := &backupplan.Chain{Time: at, Bytes: 1 << 30, Files: []backupplan.Stored{{Name: volume, Size: 4 << 20}}}
	return catalog.Version{Volume: catalog.Volume{Item: item}, Chain: chain}
}

func TestRestoreOfARecreatedClaimNamesTheCommand(t *testing.T) {
	claim := adminapi.ClaimData{Item: backupplan.Item{Name: "gb/rows", Kind: backupplan.Replicated, Volume: "pvc-new"}}
	for of, backups := range map[string][]catalog.Version{
		"gb/rows": {backupOf("gb/rows", "pvc-2", 2)},
		"pvc-2":   {backupOf("gb/rows", "pvc-1", 1), backupOf("gb/rows", "pvc-2", 2)},
	} {
		command := volumeRestore{client.VolumeRestore{Claim: "gb/rows", Location: "/backups"}}
		_, _, err := command.choose(&catalog.Catalog{}, backups, claim)
		for _, want := range []string{"gb/rows was re-created", "`peer backup restore-volume gb/rows /backups --of " + of + " --key-file FILE`"} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
		command.Of = of
		if version, _, err := command.choose(&catalog.Catalog{}, backups, claim); err != nil || version.Volume.Volume != "pvc-2" {
			t.Errorf("--of %s chooses %q: %v", of, version.Volume.Volume, err)
		}
	}
	command := volumeRestore{client.VolumeRestore{Claim: "gb/rows", Location: "/backups"}}
	_, _, err := command.choose(&catalog.Catalog{}, []catalog.Version{backupOf("shop/rows", "pvc-1", 1)}, claim)
	if err == nil || strings.Contains(err.Error(), "re-created") {
		t.Errorf("a claim without any backup: %v", err)
	}
}

func TestClaimWithoutItsNamespace(t *testing.T) {
	claims := []adminapi.ClaimData{{Item: backupplan.Item{Name: "gb/rows"}}, {Item: backupplan.Item{Name: "gb/arrows"}}}
	backups := []catalog.Version{backupOf("gb/rows", "pvc-1", 1), backupOf("deleted/rows", "pvc-2", 1)}
	const want = "name the claim rows as NAMESPACE/CLAIM: deleted/rows or gb/rows"
	if err := missingNamespace("rows", claims, backups); fmt.Sprint(err) != want {
		t.Errorf("%v, want %q", err, want)
	}
	if err := missingNamespace("gb/rows", claims, backups); err != nil {
		t.Error(err)
	}
}

func TestListedBackupHasBothSizes(t *testing.T) {
	listed := listVersions(client.VolumeListFlags{}, []catalog.Version{backupOf("gb/rows", "pvc-1", 1)})
	if len(listed) != 1 || listed[0].restored != 1<<30 || listed[0].Size != 4<<20 {
		t.Errorf("%+v, want 1 GiB restored and 4 MiB stored", listed)
	}
}
