package release

// This file reads the revisions of earlier releases, to which an undo or a rollback can return.

import (
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/delivery"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi/manifest"
)

// warnOfUnrecordedFiles explains why an offer deletes less than it should: one of the two revisions lists no files, as those of 0.4. last is
// the delivery before the offer, and dir the path on the user's machine.
func (s *session) warnOfUnrecordedFiles(dir string, last delivery.Delivery, use delivery.Use, offer delivery.Offer) {
	if last.Source == use.Source {
		return
	}
	if last.Source != "" && delivery.ImageOf(use.Source) != "" && (offer.Files == nil || last.Files == nil) {
		s.warn(warning.Cost, "no file of %s is deleted from the volume, because a revision does not record which files it delivers", dir)
	}
	if last.Partial && offer.Files != nil {
		s.warn(warning.Cost, "the files of %s that only the present revision has stay in the volume, because that revision has not recorded them",
			dir)
	}
}

// revertsToSecondWriter reports whether an earlier manifest of a Compose service would start its pod beside one that must be the only writer.
// Clients before 0.7 gave a rolling update to a database on shared storage.
func revertsToSecondWriter(earlier, live manifest.Object) bool {
	return earlier.GetLabels()[composepod.ServiceLabel] != "" && live.Text("spec", "strategy", "type") == "Recreate" &&
		manifest.Replicas(earlier) <= 1 && dataOf(earlier) != ""
}
