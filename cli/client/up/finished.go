package up

import (
	"context"
	"fmt"
	"slices"

	"shoal/cli/client/compose"
)

// keepFinished keeps the services that have exited from running again only because their neighbors have changed. It follows planDeliveries.
func (d *deployment) keepFinished(ctx context.Context, cluster compose.Cluster, runAgain []string) error {
	var finished []string
	for _, w := range cluster.Workloads {
		if service := w.Labels[compose.ServiceLabel]; w.Exited && !slices.Contains(runAgain, service) {
			finished = append(finished, service)
		}
	}
	if len(finished) == 0 {
		return nil
	}
	_, deployed, err := d.readCurrent(ctx)
	if err != nil {
		return err
	}
	for i, manifest := range d.manifests {
		part, err := compose.ReadPart(manifest)
		if err != nil {
			return err
		}
		old := slices.IndexFunc(deployed, func(old compose.Part) bool { return old.Ref == part.Ref })
		if old < 0 || !slices.Contains(finished, part.Service) {
			continue
		}
		kept, err := part.KeepPlacement(deployed[old])
		if err != nil {
			return err
		}
		if kept {
			d.manifests[i] = part.Manifest
			d.findings = append(d.findings, compose.Finding{
				Severity: compose.Note, Key: "services." + part.Service,
				Message: fmt.Sprintf("has exited, and gets its new placement when `peer compose up %s` runs it again", part.Service),
			})
		}
	}
	return nil
}
