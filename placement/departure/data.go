package departure

import (
	"fmt"
	"maps"
	"slices"

	"shoal/internal/warning"
)

func (d *check) checkReplicas() {
	const last = "%s has the last in-sync replica of the volume of %s"
	for _, r := range d.Replicas {
		switch {
		case d.kind == Reboot && r.Expected:
			d.add(LastReplica, Wait, r.Claim, last+" (%s)", d.self.Name, r.Claim, r.Health)
		case d.kind == Reboot:
			d.warn(warning.Downtime, LastReplica, r.Claim, last+", which is unavailable until the host is back", d.self.Name, r.Claim)
		case d.kind == Leave && d.self.Down:
			d.add(LastReplica, Refuse, r.Claim, last+": keep its disk, and start the host if you can", d.self.Name, r.Claim)
		case d.kind == Leave && !r.Movable:
			d.add(LastReplica, Refuse, r.Claim, last+", and no other host can take one (%s)", d.self.Name, r.Claim, r.Health)
		}
	}
}

func (d *check) checkLocalVolumes() {
	const only = "the data of claim %s is only on %s"
	for _, v := range d.Local {
		switch {
		case d.kind == Restart, d.kind == Reboot && v.Released:
		case d.kind == Reboot:
			d.warn(warning.Downtime, LocalClaim, v.Claim, only+", so its pods pause until the host is back", v.Claim, d.self.Name)
		case v.Released:
			d.warn(warning.Surprise, KeptVolume, v.Claim, "volume %s of the deleted claim %s is only on %s, and is not moved", v.Name, v.Claim,
				d.self.Name)
		case d.self.Down && v.BackedUp.IsZero():
			d.add(LocalClaim, Refuse, v.Claim, only+" (keep its disk: the cluster knows of no backup of that data)", v.Claim, d.self.Name)
		case d.self.Down:
			d.add(LocalClaim, Refuse, v.Claim, only+" (keep its disk; if the disk is lost, restore the backup of %s: "+
				"peer backup restore-volume --node %[2]s)", v.Claim, d.self.Name, v.BackedUp.UTC().Format("2006-01-02 15:04 MST"))
		case v.Migratable && !d.self.Guest:
			d.add(LocalClaim, Refuse, v.Claim, only+" (move it: peer volume migrate %[1]s --class local --node NODE)", v.Claim, d.self.Name)
		default:
			d.add(LocalClaim, Refuse, v.Claim, only+" (copy the files of volume %s to another host)", v.Claim, d.self.Name, v.Name)
		}
	}
}

// checkBlobs assumes that a leaving host hands its blobs over, and that the registry's repair copies them before a reboot.
func (d *check) checkBlobs() {
	const only = "%d blobs of the registry are only on %s"
	switch {
	case d.SoleBlobs == 0:
	case d.kind == Reboot && d.BlobHosts > 0:
		d.add(ImageBlobs, Wait, "", only+", so other nodes could not pull their images", d.SoleBlobs, d.self.Name)
	case d.kind == Leave && d.BlobHosts == 0:
		d.add(ImageBlobs, Refuse, "", only+", and no other host is available", d.SoleBlobs, d.self.Name)
	}
}

// Shortage formats DisruptionBudget.Shortage.
func Shortage(budget string, healthy, desired int32) string {
	return fmt.Sprintf("disruption budget %s has %d healthy pods and wants %d", budget, healthy, desired)
}

// checkBudgets never blocks a leave, because the drain's evictions respect the budgets and wait for them.
func (d *check) checkBudgets() {
	for _, b := range d.Budgets {
		switch {
		case d.kind != Leave && b.Shortage != "":
			d.add(Budget, Wait, b.Name, "%s", b.Shortage)
		case d.kind == Leave && b.Exhausted:
			d.warn(warning.Cost, Budget, b.Name, "disruption budget %s allows no disruption now, so the drain may have to wait", b.Name)
		}
	}
}

// checkUnknown fails closed, except where no finding of that reason would be an obstacle.
func (d *check) checkUnknown() {
	for _, reason := range slices.Sorted(maps.Keys(d.Unknown)) {
		if d.kind == Leave && reason == Budget {
			d.warn(warning.Incomplete, reason, "", "%s", d.Unknown[reason])
		} else {
			d.add(reason, Wait, "", "%s", d.Unknown[reason])
		}
	}
}
