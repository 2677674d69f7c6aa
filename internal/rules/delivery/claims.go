package delivery

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/internal/rules/annotations"
)

// LedgerAnnotation is a claim's [Ledger], as JSON in gzip in base64. It outlasts `peer down`, as the files do.
const LedgerAnnotation = "compose.shoal.io/deliveries"

const (
	// maxLedgerSize bounds the inventories of a claim before compression, and maxEncodedSize the annotation. All annotations may have 256 KiB.
	maxLedgerSize  = 512 << 10
	maxEncodedSize = 96 << 10
)

// Ledger has the deliveries to a claim, by path.
type Ledger map[string]Delivery

// ReadLedger reads the annotation of a claim. It takes a damaged one for none, so that nothing is deleted.
func ReadLedger(annotations map[string]string) Ledger {
	var ledger Ledger
	unpacked, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(annotations[LedgerAnnotation])))
	if err != nil || json.NewDecoder(io.LimitReader(unpacked, 4*maxLedgerSize)).Decode(&ledger) != nil || ledger == nil {
		return Ledger{}
	}
	return ledger
}

// encode folds the inventories as far as it must.
func (l Ledger) encode() string {
	for limit := maxLedgerSize / max(len(l), 1); ; limit /= 2 {
		fitting := Ledger{}
		for path, d := range l {
			d.Files = d.Files.fit(limit)
			fitting[path] = d
		}
		var packed bytes.Buffer
		writer := gzip.NewWriter(&packed)
		_ = json.NewEncoder(writer).Encode(fitting) // strings and numbers, into memory
		_ = writer.Close()
		if text := base64.StdEncoding.EncodeToString(packed.Bytes()); len(text) <= maxEncodedSize || limit == 0 {
			return text
		}
	}
}

// Use is a rule of a pod that delivers files to a claim.
type Use struct {
	annotations.SyncRule
	Claim string
	// Source identifies the files: "image REFERENCE", or "secret NAME" and the owner.
	Source string
}

const imagePrefix = "image "

// ImageOf returns the reference in a source, or "" if the source is a Secret.
func ImageOf(source string) string {
	if reference, isImage := strings.CutPrefix(source, imagePrefix); isImage {
		return reference
	}
	return ""
}

// Uses returns the rules of a pod that deliver files to claims. pod may be nil.
func Uses(pod *corev1.PodTemplateSpec) (uses []Use) {
	if pod == nil {
		return nil
	}
	volumes := map[string]corev1.Volume{}
	for _, volume := range pod.Spec.Volumes {
		volumes[volume.Name] = volume
	}
	rules, _ := annotations.SyncRules(pod.Annotations, &pod.Spec) // the node reports the error, and delivers nothing
	for _, rule := range rules {
		switch claim, from := volumes[rule.Volume].PersistentVolumeClaim, volumes[rule.From]; {
		case claim == nil:
		case from.Image != nil:
			uses = append(uses, Use{rule, claim.ClaimName, imagePrefix + from.Image.Reference})
		case from.Secret != nil:
			uses = append(uses, Use{rule, claim.ClaimName, fmt.Sprint("secret ", from.Secret.SecretName, " ", rule.Owner)})
		}
	}
	return uses
}

// TemplatePath returns the path of the pod template in the manifest of a workload, followed by some fields.
func TemplatePath(kind string, fields ...string) []string {
	if kind == "CronJob" {
		return append([]string{"spec", "jobTemplate", "spec", "template"}, fields...)
	}
	return append([]string{"spec", "template"}, fields...)
}

// PodOf returns the pod template of a workload's manifest, or nil.
func PodOf(object *unstructured.Unstructured) *corev1.PodTemplateSpec {
	field, _, _ := unstructured.NestedFieldNoCopy(object.Object, TemplatePath(object.GetKind())...)
	fields, _ := field.(map[string]any)
	pod := &corev1.PodTemplateSpec{}
	if fields == nil || runtime.DefaultUnstructuredConverter.FromUnstructured(fields, pod) != nil {
		return nil
	}
	return pod
}

// Planner derives the deliveries of one release. The caller makes all offers, and then stamps the release's claims and workloads.
type Planner struct {
	order   int64
	ledgers map[string]Ledger
	// stored are the annotations of the claims, and changed the claims that need another.
	stored  map[string]string
	changed map[string]bool
}

// NewPlanner begins with the claims of a namespace. The deployed pod templates tell of deliveries that no ledger has.
//
// The order follows the time, because a claim may be newer than its volume's record, as after a restore into a new claim.
func NewPlanner(claims []corev1.PersistentVolumeClaim, deployed []*corev1.PodTemplateSpec, now time.Time) *Planner {
	p := &Planner{order: now.Unix(), ledgers: map[string]Ledger{}, stored: map[string]string{}, changed: map[string]bool{}}
	for _, claim := range claims {
		p.ledgers[claim.Name] = ReadLedger(claim.Annotations)
		p.stored[claim.Name] = claim.Annotations[LedgerAnnotation]
		for _, d := range p.ledgers[claim.Name] {
			p.order = max(p.order, d.Order+1)
		}
	}
	p.addUnrecorded(deployed)
	return p
}

// Last returns the last delivery to the path of a use. It has no source if there was none.
func (p *Planner) Last(use Use) Delivery { return p.ledgers[use.Claim][use.Path] }

// Offer makes the files of a use the last delivery to its path.
func (p *Planner) Offer(use Use, offer Offer) Outcome {
	last := p.Last(use)
	if last.Order == p.order { // another service has the same mount
		return Outcome{}
	}
	next, outcome := last.next(use.Source, offer, p.order)
	if !reflect.DeepEqual(next, last) {
		if p.ledgers[use.Claim] == nil {
			p.ledgers[use.Claim] = Ledger{}
		}
		p.ledgers[use.Claim][use.Path] = next
		p.changed[use.Claim] = true
	}
	return outcome
}

// Changed reports whether an offer has changed a claim's ledger.
func (p *Planner) Changed() bool { return len(p.changed) > 0 }

// Stamp gives the manifest of a claim its ledger, and that of a workload its steps. A rule whose files are not the last delivery applies only to
// an empty path.
func (p *Planner) Stamp(object *unstructured.Unstructured) error {
	if object.GetKind() == "PersistentVolumeClaim" {
		value := p.stored[object.GetName()]
		if p.changed[object.GetName()] {
			value = p.ledgers[object.GetName()].encode()
		}
		if value == "" {
			return nil
		}
		return unstructured.SetNestedField(object.Object, value, "metadata", "annotations", LedgerAnnotation)
	}
	pod := PodOf(object)
	uses := Uses(pod)
	if len(uses) == 0 {
		return nil
	}
	steps, _ := ReadSteps(pod.Annotations) // invalid ones are replaced
	stamped := Steps{}
	for _, use := range uses {
		switch last, own := p.Last(use), steps.Of(use.SyncRule); {
		case last.Source != use.Source && own.Order > 0:
			stamped[keyOf(use.SyncRule)] = own
		case last.Source != use.Source:
			stamped[keyOf(use.SyncRule)] = Step{Initial: true}
		case last.Order > 0:
			stamped[keyOf(use.SyncRule)] = last.Step
		}
	}
	if len(stamped) == 0 {
		return nil
	}
	text, _ := json.Marshal(stamped) // strings and numbers
	return unstructured.SetNestedField(object.Object, string(text), TemplatePath(object.GetKind(), "metadata", "annotations", StepsAnnotation)...)
}
