package up

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/localengine"
	"shoal/cli/client/stdio"
	"shoal/cli/client/tarballs"
	"shoal/internal/ctxio"
	"shoal/internal/warning"
)

// copyRecord is the value of compose.CopyAnnotation.
type copyRecord struct {
	Time time.Time `json:"time"`
	// Source identifies the machine and the directory. Another machine's volume of the same name is other data.
	Source string `json:"source"`
	// Files is the tarballs.Fingerprint of the copy.
	Files string `json:"files"`
}

// readCopyRecord returns the zero value for a claim without a record.
func readCopyRecord(annotations map[string]string) (r copyRecord) {
	_ = json.Unmarshal([]byte(annotations[compose.CopyAnnotation]), &r)
	return r
}

func (t transfer) sourceID() string {
	host, _ := os.Hostname() // machines without a name count as one
	sum := sha256.Sum256([]byte(host + " " + t.data.Dir))
	return hex.EncodeToString(sum[:6])
}

// read calls use with an archive of the data, and returns the archive's fingerprint.
func (t transfer) read(ctx context.Context, use func(io.Reader) error) (fingerprint string, err error) {
	observe := func(archive io.Reader) (err error) {
		fingerprint, err = tarballs.WithFingerprint(archive, use)
		return err
	}
	if t.engine == nil {
		err = tarballs.Load(ctx, t.data.Dir, "", stdio.Streams{}, observe)
	} else {
		err = t.engine.Archive(ctx, t.data, observe)
	}
	return fingerprint, err
}

func (t transfer) fingerprint(ctx context.Context) (string, error) {
	return t.read(ctx, func(archive io.Reader) error {
		_, err := io.Copy(io.Discard, ctxio.Reader(ctx, archive))
		return err
	})
}

// markCopied lets a repeated --copy-data=all tell whether a claim has got the present data.
func (t *target) markCopied(ctx context.Context, copied transfer, fingerprint string) error {
	record, _ := json.Marshal(copyRecord{Time: time.Now().UTC().Truncate(time.Second), Source: copied.sourceID(), Files: fingerprint}) // plain values
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"true",%q:%q}}}`, compose.MovedAnnotation, compose.CopyAnnotation, record)
	options := metav1.PatchOptions{FieldManager: "peer-copy-data"} // not the release's, whose apply would remove the annotations
	if _, err := t.api.CoreV1().PersistentVolumeClaims(t.namespace).Patch(ctx, copied.Claim, types.MergePatchType, patch, options); err != nil {
		return fmt.Errorf("record the copy in the claim %s: %w", copied.Claim, err)
	}
	return nil
}

// NoteCopy follows an export to the directory or an import from it. The claim lacks nothing of the directory then, so --copy-data=all must not
// refuse the directory as changed.
func (s StoredDirectory) NoteCopy(ctx context.Context, out io.Writer) {
	t := transfer{Move: compose.Move{Claim: path.Base(s.Claim)}, data: localengine.Data{Dir: s.Dir}}
	claim, err := s.target.api.CoreV1().PersistentVolumeClaims(s.target.namespace).Get(ctx, t.Claim, metav1.GetOptions{})
	if err == nil && readCopyRecord(claim.Annotations).Source == t.sourceID() {
		var fingerprint string
		if fingerprint, err = t.fingerprint(ctx); err == nil {
			err = s.target.markCopied(ctx, t, fingerprint)
		}
	}
	if err != nil {
		fmt.Fprintln(out, warning.Unavailable.Sentencef("`peer up --copy-data=all` may refuse the directory as changed: %s",
			stdio.Plain(err.Error())))
	}
}

// lastChange returns the newest modification time among the data's files, or the zero time if there is no file.
func (t transfer) lastChange(ctx context.Context) (last time.Time, err error) {
	_, err = t.read(ctx, func(archive io.Reader) error {
		for reader := tar.NewReader(ctxio.Reader(ctx, archive)); ; {
			switch header, err := reader.Next(); {
			case errors.Is(err, io.EOF):
				_, err = io.Copy(io.Discard, archive)
				return err
			case err != nil:
				return err
			case header.Typeflag == tar.TypeReg && header.ModTime.After(last):
				last = header.ModTime
			}
		}
	})
	return last, err
}

// clockTolerance allows for the difference between this machine's clock and the cluster's.
const clockTolerance = time.Minute

// compare says why the existing claim lacks the present data, or returns "". The error is that of a source that cannot be read.
func (m *moveIn) compare(ctx context.Context, out io.Writer, t transfer, deployed bool) (lack string, err error) {
	name, record := stdio.Plain(t.String()), readCopyRecord(t.Annotations)
	found, moved := t.data != (localengine.Data{}), t.Annotations[compose.MovedAnnotation] != ""
	switch recorded := record.Source == t.sourceID() && !t.Delivered; {
	case recorded && found:
		fmt.Fprintf(out, "Comparing %s with its copy of %s\n", name, record.Time.Format(time.RFC3339))
		if fingerprint, err := t.fingerprint(ctx); fingerprint == "" || fingerprint == record.Files || err != nil {
			return "", err
		}
		return "has changed since it was copied into", nil
	case recorded:
		return "", m.failure
	case !found, t.Path != "" && (deployed || t.engine == nil): // not a move: edits, clones and exports change a directory too
		return "", nil
	case record.Source != "" && !t.Delivered:
		warning.Surprise.Printf(out, "%s is not copied, because the claim %s has a copy from another place", name, t.Claim)
		m.printLateCopy(out, t)
		return "", nil
	case t.Delivered:
		t.engine = nil // this process can read it
	}
	switch last, err := t.lastChange(ctx); { // there is no fingerprint to compare with
	case err != nil || last.IsZero():
		return "", err
	case !moved && t.Path == "":
		return "was never copied into", nil
	case last.After(t.Created.Add(clockTolerance)):
		return "has changed since the creation of", nil
	}
	return "", nil
}

// checkExisting is --copy-data=all for the claims that exist, which it never overwrites. It refuses a source whose data its claim lacks.
// A source that cannot be read is refused only while the project is not deployed: after a move, the engine is often turned off.
func (m *moveIn) checkExisting(ctx context.Context, out io.Writer, existing []transfer, deployed bool) error {
	var refusals []error
	for _, t := range existing {
		t = m.locate(t)
		name := stdio.Plain(t.String())
		switch lack, unreadable := m.compare(ctx, out, t, deployed); {
		case unreadable != nil && deployed:
			warning.Incomplete.Printf(out, "%s was not compared with its copy: %s", name, stdio.Plain(unreadable.Error()))
		case unreadable != nil:
			refusals = append(refusals, fmt.Errorf("cannot compare %s with its copy: %s", name, stdio.Plain(unreadable.Error())))
		case lack != "":
			refusals = append(refusals, fmt.Errorf("%s %s the claim %s", name, lack, t.Claim))
			m.printLateCopy(out, t)
		}
	}
	if len(refusals) == 0 {
		return ctx.Err()
	}
	return fmt.Errorf("%w\n--copy-data=none deploys with the data that the claims have; nothing was changed", errors.Join(refusals...))
}
