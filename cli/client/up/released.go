package up

// This file reads what earlier releases have deployed.

import (
	"context"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/internal/rules/delivery"
)

// recall reads the files of a delivery from its image, because 0.4 did not record them. Without the image, no file is deleted, and the node
// names those that stay.
func (all *deliveries) recall(ctx context.Context, use delivery.Use, upload packedUpload) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	checkout := ""
	if deployed, err := all.releases.Get(ctx, all.release, 0); err == nil {
		checkout = checkoutOf(deployed.Origin)
	}
	var files delivery.Inventory
	if reference := delivery.ImageOf(all.planner.Last(use).Source); reference != "" && upload.source != "" {
		if names, err := all.images.registry.Files(ctx, reference, compose.UploadedFile); err == nil {
			files, _ = load.Classify(ctx, all.images.project.WorkingDir, upload.source, names) // offer has warned
		}
	}
	for name, entry := range files {
		if entry.Class == delivery.Untracked { // a file that was tracked looks the same after its deletion
			files[name] = delivery.Entry{Class: delivery.Unversioned}
		}
	}
	all.planner.Recall(use, files, checkout)
}
