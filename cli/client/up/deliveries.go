package up

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/images"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/delivery"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// packedUpload is what an upload's image was made from.
type packedUpload struct {
	// source is the absolute path, and name as in compose.Path.
	source, name string
	selection    images.Selection
}

// checkoutOf identifies a project's directory to readers of a claim, without telling them its path.
func checkoutOf(origin *releaseapi.Origin) string {
	if origin == nil {
		return ""
	}
	sum := sha256.Sum256([]byte(origin.Directory))
	return hex.EncodeToString(sum[:6])
}

// deliveries offers the local files of one release to its claims.
type deliveries struct {
	*deployment
	planner *delivery.Planner
	std     stdio.Streams
	// oneOff is set for `peer compose run`, which deletes and reverts nothing.
	oneOff bool
	// accepted are the claims whose deployed files the one-off pod may see.
	accepted []string
}

// planDeliveries gives the claims and the workloads of a release the order of its deliveries, and adds their deletions to the findings.
func (d *deployment) planDeliveries(ctx context.Context, std stdio.Streams, cluster compose.Cluster) error {
	var deployed []*corev1.PodTemplateSpec
	for i := range cluster.Workloads {
		deployed = append(deployed, &cluster.Workloads[i].PodTemplateSpec)
	}
	all := &deliveries{deployment: d, planner: delivery.NewPlanner(cluster.Claims, deployed, time.Now()), std: std}
	all.oneOff = d.scope != nil && d.scope.OneOff != ""
	applied, err := d.appliedManifests()
	if err != nil {
		return err
	}
	for _, manifest := range applied {
		part, err := compose.ReadPart(*manifest)
		if err != nil {
			return err
		}
		for _, use := range delivery.Uses(part.Pod) {
			if err := all.offer(ctx, part.Service, use); err != nil {
				return err
			}
		}
	}
	for _, manifest := range applied {
		if err := all.stamp(manifest); err != nil {
			return err
		}
	}
	if !all.oneOff {
		return nil
	}
	d.scope.suffices = d.scope.suffices && !all.planner.Changed()
	for i, part := range d.scope.all {
		if d.scope.all[i], err = compose.ReadPart(part.Manifest); err != nil {
			return err
		}
	}
	return nil
}

// appliedManifests returns those that the release writes, and those from which a one-off pod is created.
func (d *deployment) appliedManifests() (applied []*releaseapi.Manifest, err error) {
	for i := range d.manifests {
		part, err := compose.ReadPart(d.manifests[i])
		if err != nil {
			return nil, err
		}
		if d.scope == nil || !slices.Contains(d.scope.untouched, part.Ref) {
			applied = append(applied, &d.manifests[i])
		}
	}
	for i := 0; d.scope != nil && i < len(d.scope.all); i++ {
		if part := &d.scope.all[i]; part.Pod != nil && part.Service == d.scope.OneOff {
			applied = append(applied, &part.Manifest)
		}
	}
	return applied, nil
}

func (all *deliveries) stamp(manifest *releaseapi.Manifest) error {
	var object unstructured.Unstructured
	err := object.UnmarshalJSON(manifest.Object)
	if err == nil {
		err = all.planner.Stamp(&object)
	}
	if err == nil {
		manifest.Object, err = object.MarshalJSON()
	}
	return err
}

func (all *deliveries) warn(class warning.Class, key, message string) {
	finding := compose.Finding{Severity: compose.Warning, Key: key, Message: class.Textf("%s", message)}
	if !slices.Contains(all.findings, finding) {
		all.findings = append(all.findings, finding)
	}
}

// acceptDeployedFiles asks before `peer compose run` starts on other files than this directory's: a migration would succeed with the old scripts.
func (all *deliveries) acceptDeployedFiles(ctx context.Context, claim string) error {
	if slices.Contains(all.accepted, claim) {
		return nil
	}
	all.accepted = append(all.accepted, claim)
	std := all.std
	std.Out = std.Err
	return all.images.flags.consent(ctx, std, riskDeployedFiles, fmt.Sprintf("the command sees the deployed files in the claim %s, not this "+
		"directory's: they came from another checkout, which `run` never overwrites", claim), "deliver yours with `peer up`")
}

// blockSize is about the most that a file takes in a volume beyond its length, in bytes.
const blockSize = 4 << 10

func (all *deliveries) offer(ctx context.Context, service string, use delivery.Use) error {
	key := "services." + service + ".volumes"
	upload, isUpload := all.images.packed[delivery.ImageOf(use.Source)]
	offer := delivery.Offer{Files: delivery.Inventory{}, Checkout: checkoutOf(all.releases.Origin), NoDelete: all.oneOff}
	offer.Mirror = slices.Contains(all.mirrored, use.Claim)
	switch {
	case isUpload:
		names, err := upload.selection.Files(upload.source)
		if err != nil {
			return err
		}
		offer.Size = all.images.project.Paths[upload.source].Size + int64(len(names))*blockSize
		if offer.Files, err = load.Classify(ctx, all.images.project.WorkingDir, upload.source, names); err != nil {
			offer.Guessed = true
			all.warn(warning.Surprise, key, fmt.Sprintf("Git cannot tell which files of %s are data, so a new file that you delete leaves the "+
				"volume unless a service has written there: %v", upload.name, err))
		}
	case delivery.ImageOf(use.Source) != "": // deployed earlier, and not this machine's
		return nil
	default:
		offer.Size = compose.MaxSecretSize
	}
	last := all.planner.Last(use)
	differs := last.Source != "" && last.Source != use.Source
	if differs && !last.Complete() {
		all.recall(ctx, use, upload)
	}
	if differs && all.oneOff && all.planner.Last(use).Checkout != offer.Checkout {
		return all.acceptDeployedFiles(ctx, use.Claim)
	}
	deletions, kept := all.planner.Offer(use, offer).Lines(upload.name)
	for _, line := range deletions {
		all.warn(warning.Surprise, key, line)
	}
	if kept != "" {
		all.findings = append(all.findings, compose.Finding{Key: key, Message: kept})
	}
	return nil
}
