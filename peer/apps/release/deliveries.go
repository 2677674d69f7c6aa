package release

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/delivery"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

// orderDeliveries stamps the manifests of an undo, and plain manifests that take a project's claims over, such as those of `peer up -o yaml`.
// Nodes would ignore their files as outdated. The client stamps the manifests of a Compose project.
func (s *session) orderDeliveries(ctx context.Context, d *draft) error {
	if !d.reverting {
		if unaware, err := s.dropsLedger(ctx, d.Objects); !unaware {
			return err
		}
	}
	applied := slices.DeleteFunc(slices.Clone(d.Objects), func(o manifest.Object) bool {
		return slices.Contains(d.Untouched, o.Ref()) || d.reverting && o.Kind() == manifest.Job
	})
	planner, err := s.planDeliveries(ctx, d.reverting, applied)
	if planner == nil {
		return err
	}
	for _, o := range applied {
		if err := planner.Stamp(o.Unstructured); err != nil {
			return manifest.Problems{{Ref: o.Ref(), Err: err}}
		}
	}
	return nil
}

func isBindClaim(o manifest.Object) bool {
	return o.Kind() == manifest.Claim && !releaseapi.IsVolumeSource(o.GetAnnotations()[releaseapi.ClaimSourceAnnotation])
}

// dropsLedger reports whether a claim has a ledger that its manifest lacks.
func (s *session) dropsLedger(ctx context.Context, objects []manifest.Object) (bool, error) {
	for _, o := range objects {
		if !isBindClaim(o) || o.GetAnnotations()[delivery.LedgerAnnotation] != "" {
			continue
		}
		if live, err := s.claimNamed(ctx, o.GetName()); err != nil || live != nil && live.Annotations[delivery.LedgerAnnotation] != "" {
			return err == nil, err
		}
	}
	return false, nil
}

// planDeliveries offers the files of the workloads among the objects again, and warns of those that this deletes or keeps. The result is nil if
// the objects have no claim for local files.
func (s *session) planDeliveries(ctx context.Context, revert bool, objects []manifest.Object) (*delivery.Planner, error) {
	claims := map[string]manifest.Object{}
	for _, o := range objects {
		if isBindClaim(o) {
			claims[o.GetName()] = o
		}
	}
	if len(claims) == 0 {
		return nil, nil
	}
	planner, err := s.newPlanner(ctx, claims)
	if err != nil {
		return nil, err
	}
	ledgers := map[string]delivery.Ledger{}
	for name, claim := range claims {
		ledgers[name] = delivery.ReadLedger(claim.GetAnnotations())
	}
	for _, o := range objects {
		for _, use := range delivery.Uses(delivery.PodOf(o.Unstructured)) {
			claim, own := claims[use.Claim]
			// A service that a partial release left alone has older files than its revision delivered.
			if then := ledgers[use.Claim][use.Path]; own && (then.Source == "" || then.Source == use.Source) {
				s.offer(planner, use, delivery.Offer{Files: then.Files, Size: then.Size, Revert: revert, RevertTo: then.Order}, claim)
			}
		}
	}
	return planner, nil
}

func (s *session) newPlanner(ctx context.Context, own map[string]manifest.Object) (*delivery.Planner, error) {
	claims, err := s.listClaims(ctx)
	if err != nil {
		return nil, err
	}
	claims = slices.DeleteFunc(slices.Clone(claims), func(claim corev1.PersistentVolumeClaim) bool { return own[claim.Name].Unstructured == nil })
	deployments, err := s.own.AppsV1().Deployments(s.namespace).List(ctx, metav1.ListOptions{LabelSelector: composepod.ProjectLabel})
	if err != nil {
		return nil, err
	}
	var deployed []*corev1.PodTemplateSpec
	for i := range deployments.Items {
		deployed = append(deployed, &deployments.Items[i].Spec.Template)
	}
	return delivery.NewPlanner(claims, deployed, s.Now()), nil
}

func (s *session) offer(planner *delivery.Planner, use delivery.Use, offer delivery.Offer, claim manifest.Object) {
	_, dir, _ := strings.Cut(claim.GetAnnotations()[releaseapi.ClaimSourceAnnotation], " ")
	if _, below, nested := strings.Cut(use.Path, "/"); nested {
		dir += "/" + path.Clean(below)
	}
	last := planner.Last(use)
	deletions, kept := planner.Offer(use, offer).Lines(dir)
	for _, line := range deletions {
		s.warn(warning.Surprise, "%s", line)
	}
	if kept != "" {
		s.warn(warning.Surprise, "%s", kept)
	}
	s.warnOfUnrecordedFiles(dir, last, use, offer)
}

// revertClaim leaves a claim as it is, because a claim cannot shrink. Only its ledger follows the files.
func (w writer) revertClaim(ctx context.Context, client dynamic.ResourceInterface, o manifest.Object,
	live *unstructured.Unstructured) (change releaseapi.Change, after *unstructured.Unstructured, err error) {
	ledger := o.GetAnnotations()[delivery.LedgerAnnotation]
	if ledger == "" || ledger == live.GetAnnotations()[delivery.LedgerAnnotation] {
		return manifest.Compare(live, live), live, nil
	}
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, delivery.LedgerAnnotation, ledger)
	options := metav1.PatchOptions{FieldManager: releaseapi.FieldManager, DryRun: dryRunOption(w.dryRun)}
	if after, err = client.Patch(ctx, o.GetName(), types.MergePatchType, patch, options); err != nil {
		return change, nil, err
	}
	return manifest.Compare(live, after), after, nil
}
