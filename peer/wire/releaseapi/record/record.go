// Package record stores one revision of a release in a Secret. It is pure.
//
// Peers act as the user whom a record names, so nobody may forge one. Admission guards the Secrets, but a Secret may be older than the guard.
// So a record's UID is also a digest of its immutable part. No client can choose a UID, and a Secret with any other UID is not a record.
package record

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

const (
	// Format is the version of the records that this package writes and reads.
	Format = 1

	namePrefix                       = "shoal.release."
	specKey, manifestsKey, statusKey = "spec", "manifests", "status"

	// maxSize leaves space in the Secret for the failure and the warnings.
	maxSize = corev1.MaxSecretSize - 48<<10
	// The bounds of these, in lines and in bytes.
	maxLines, maxLine, maxMessage = 20, 500, 4 << 10
)

// ErrForeign is returned for a Secret that no peer wrote as a record, such as a copy.
var ErrForeign = errors.New("the Secret is not a record of a release")

// Spec is the immutable part of a record.
type Spec struct {
	Format    int                       `json:"format"`
	Namespace string                    `json:"namespace"`
	Name      string                    `json:"name"`
	Revision  int                       `json:"revision"`
	ID        string                    `json:"id,omitempty"`
	Sender    authenticationv1.UserInfo `json:"sender"`
	Committed time.Time                 `json:"committed"`
	Timeout   time.Duration             `json:"timeout"`
	// Good is the last good revision before this one. NoRollback forbids an automatic return to it.
	Good       Pointer          `json:"good,omitzero"`
	NoRollback bool             `json:"noRollback,omitempty"`
	Objects    []releaseapi.Ref `json:"objects,omitempty"`
	// NoRollbackFor are the workloads that a rollback leaves in place.
	NoRollbackFor []releaseapi.Ref      `json:"noRollbackFor,omitempty"`
	Origin        *releaseapi.Origin    `json:"origin,omitempty"`
	Commit        *releaseapi.GitCommit `json:"commit,omitempty"`
	// Variables are the names of the variables that were stored together with the revision. Its rollback reverts them.
	Variables []string `json:"variables,omitempty"`
}

// Pointer names one record. The zero value names none.
type Pointer struct {
	Revision int       `json:"revision"`
	UID      types.UID `json:"uid"`
}

// Status is what happened to a revision.
type Status struct {
	State releaseapi.State `json:"state"`
	// Since is when the state began.
	Since    time.Time           `json:"since"`
	Message  string              `json:"message,omitempty"`
	Failure  *releaseapi.Failure `json:"failure,omitempty"`
	Warnings []string            `json:"warnings,omitempty"`
	// Reverted is set once the good revision was applied in place of this one.
	Reverted bool `json:"reverted,omitempty"`
	// Inventory are the objects that the release owns: those of this revision, and those of earlier revisions that were not deleted yet.
	Inventory Inventory `json:"inventory,omitempty"`
	// Stopping are the UIDs of the workloads, ReplicaSets and claims that a removal has deleted.
	Stopping []types.UID `json:"stopping,omitempty"`
}

// Record is one revision. Changes to Spec are not stored.
type Record struct {
	Spec
	Status
	secret *corev1.Secret
}

// SecretName is the name of a revision's Secret.
func SecretName(release string, revision int) string {
	return namePrefix + release + ".v" + strconv.Itoa(revision)
}

// ParseName is the inverse of SecretName.
func ParseName(secret string) (release string, revision int, ok bool) {
	release, number, _ := strings.Cut(strings.TrimPrefix(secret, namePrefix), ".v")
	revision, err := strconv.Atoi(number)
	return release, revision, err == nil && revision > 0 && revision < 1<<30 && SecretName(release, revision) == secret
}

// New returns the record of a revision with these objects. It fails if the record does not fit into a Secret.
func New(spec Spec, status Status, objects []manifest.Object) (*Record, error) {
	spec.Format, spec.Objects = Format, nil
	contents := make([]map[string]any, len(objects))
	for i, o := range objects {
		spec.Objects, contents[i] = append(spec.Objects, o.Ref()), o.Object
	}
	var packed bytes.Buffer
	writer := gzip.NewWriter(&packed)
	encoded, err := json.Marshal(spec)
	if err = errors.Join(err, json.NewEncoder(writer).Encode(contents), writer.Close()); err != nil {
		return nil, err
	}
	r := &Record{Spec: spec, Status: status, secret: &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: spec.Namespace, Name: SecretName(spec.Name, spec.Revision), Labels: map[string]string{releaseapi.NameLabel: spec.Name},
			Annotations: map[string]string{releaseapi.ImagesAnnotation: strings.Join(manifest.Images(objects), ",")},
		},
		Type: releaseapi.RecordType, Data: map[string][]byte{specKey: encoded, manifestsKey: packed.Bytes()},
	}}
	r.secret.UID = digest(r.secret)
	if size := len(encoded) + packed.Len() + len(r.Secret().Data[statusKey]); size > maxSize {
		return nil, fmt.Errorf("the compressed manifests take %d KiB, and a release may have %d KiB: split it, or move large files into an image",
			size>>10, maxSize>>10)
	}
	return r, nil
}

// digest has the form of a version 8 UUID. The API assigns only version 4.
func digest(secret *corev1.Secret) types.UID {
	spec, manifests := sha256.Sum256(secret.Data[specKey]), sha256.Sum256(secret.Data[manifestsKey])
	sum := sha256.Sum256(append(spec[:], manifests[:]...))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80
	return types.UID(fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16]))
}

// Read decodes a Secret. Errors: ErrForeign; one for a newer format.
func Read(secret *corev1.Secret) (*Record, error) {
	r := &Record{secret: secret}
	if secret.Type != releaseapi.RecordType || secret.UID != digest(secret) || json.Unmarshal(secret.Data[specKey], &r.Spec) != nil {
		return nil, ErrForeign
	}
	if r.Format > Format {
		return nil, fmt.Errorf("the record %s has format %d, and this peer reads format %d: upgrade this peer", secret.Name, r.Format, Format)
	}
	if json.Unmarshal(secret.Data[statusKey], &r.Status) != nil {
		return nil, ErrForeign
	}
	return r, nil
}

// Secret returns the record with its current Status. It has the resourceVersion at which the record was read.
func (r *Record) Secret() *corev1.Secret {
	status := r.Status
	status.Message, status.Warnings = shorten(status.Message, maxMessage), shortenLines(status.Warnings)
	if status.Failure != nil {
		failure := *status.Failure
		failure.Message, failure.Log = shorten(failure.Message, maxMessage), shortenLines(failure.Log)
		status.Failure = &failure
	}
	var encoded bytes.Buffer
	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(status) // strings, numbers and times
	secret := r.secret.DeepCopy()
	secret.Data[statusKey] = encoded.Bytes()
	metav1.SetMetaDataLabel(&secret.ObjectMeta, releaseapi.StateLabel, string(r.State))
	return secret
}

// shorten also replaces what JSON would escape with six bytes, so that the bounds hold for the stored form.
func shorten(text string, limit int) string {
	text = strings.Map(func(r rune) rune {
		if r < ' ' && r != '\n' && r != '\t' {
			return -1
		}
		return r
	}, strings.ToValidUTF8(text, "?"))
	if len(text) > limit {
		text = strings.ToValidUTF8(text[:limit], "") + "..."
	}
	return text
}

func shortenLines(lines []string) (short []string) {
	for _, line := range lines[max(0, len(lines)-maxLines):] {
		short = append(short, shorten(line, maxLine))
	}
	return short
}

// Pointer names this record.
func (r *Record) Pointer() Pointer { return Pointer{r.Revision, r.secret.UID} }

// Manifests returns new copies of the revision's objects.
func (r *Record) Manifests() ([]manifest.Object, error) {
	reader, err := gzip.NewReader(bytes.NewReader(r.secret.Data[manifestsKey]))
	var contents []*unstructured.Unstructured
	if err == nil {
		err = json.NewDecoder(reader).Decode(&contents)
	}
	if err != nil {
		return nil, fmt.Errorf("read the manifests in %s: %w", r.secret.Name, err)
	}
	objects := make([]manifest.Object, len(contents))
	for i, content := range contents {
		objects[i] = manifest.Object{Source: fmt.Sprintf("revision %d", r.Revision), Unstructured: content}
	}
	return objects, nil
}

// Release is the record as the API shows it, without log lines.
func (r *Record) Release() *releaseapi.Release {
	out := &releaseapi.Release{
		Namespace: r.Namespace, Name: r.Name, Revision: r.Revision, Sender: r.Sender.Username, Committed: r.Committed, Objects: r.Objects,
		State: r.State, Message: r.Message, Warnings: r.Warnings, Commit: r.Commit,
	}
	if !r.NoRollback {
		out.RollbackTo = r.Good.Revision
	}
	if r.Failure != nil {
		failure := *r.Failure
		failure.Log, out.Failure = nil, &failure
	}
	return out
}
