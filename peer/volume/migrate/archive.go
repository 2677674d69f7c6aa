package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/archive"
	"shoal/internal/bytesize"
	"shoal/internal/rules/localvolume"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/node"
	"shoal/peer/wire/releaseapi"
	"shoal/placement"
	"shoal/runtime/filetree"
)

// Export writes the files of a claim, NAMESPACE/NAME, as a tar archive. No pod may use the claim, and none starts on it meanwhile.
func (m Migrator) Export(ctx context.Context, name string, to io.Writer) error {
	claim, err := m.stoppedClaim(ctx, name)
	if err != nil {
		return err
	}
	_, at, err := m.locate(ctx, claim, "")
	if err != nil {
		return err
	}
	op := filetree.OpExport
	if isOfCompose(claim) {
		op = filetree.OpExportData
	}
	return m.whileStopped(ctx, claim, at, op, func(io.Writer) error { return nil }, to)
}

// isOfCompose reports whether the claim's services see only a subdirectory. Exports and imports have the files that the services see.
func isOfCompose(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Annotations[releaseapi.ClaimSourceAnnotation] != ""
}

// Import replaces the files of a claim with a tar archive, under the conditions of Export. A claim without a volume gets one, on the given node
// if that is not "". Progress is reported only at the end, because an HTTP/1 server may stop reading a request once it responds.
func (m Migrator) Import(ctx context.Context, name, on string, options filetree.ImportOptions, tarball io.Reader) error {
	claim, err := m.stoppedClaim(ctx, name)
	if err == nil && claim.Status.Phase == corev1.ClaimPending {
		claim, err = m.provision(ctx, claim, on)
	}
	if err != nil {
		return err
	}
	pv, at, err := m.locate(ctx, claim, on)
	if err != nil {
		return err
	}
	if on != "" && on != at.Node && localvolume.Is(pv) {
		return fmt.Errorf("the claim already has its volume on node %s: leave --node out", at.Node)
	}
	options.Data = isOfCompose(claim)
	var response bytes.Buffer
	send := func(to io.Writer) error { return filetree.SendArchive(to, options, tarball) }
	if err := m.whileStopped(ctx, claim, at, filetree.OpImport, send, &boundedWriter{&response, 4096}); err != nil {
		return err
	}
	var totals archive.Totals
	if err := json.Unmarshal(response.Bytes(), &totals); err != nil {
		return err
	}
	m.clearLoss(ctx, pv)
	if totals.Warning != "" {
		m.say("%s", warning.Relayed.Sentencef("%s.", totals.Warning))
	}
	m.say("Imported %d files (%s) into claim %s on %s.", totals.Files, bytesize.Format(totals.Bytes), name, at.Node)
	return nil
}

// Reset gives a local volume whose directory is lost an empty one. Without sure it only says what it would do.
func (m Migrator) Reset(ctx context.Context, name string, sure bool) error {
	claim, err := m.fileClaim(ctx, name)
	if err != nil {
		return err
	}
	pv, at, err := m.locate(ctx, claim, "")
	switch {
	case err != nil:
		return err
	case !localvolume.Is(pv):
		return errors.New("the claim has a replicated volume: if its replicas are lost, see `peer volume accept`")
	case !sure && localvolume.Loss(claim) == nil:
		return fmt.Errorf("node %s has not reported the data of claim %s as lost, and only a lost volume can be reset", at.Node, name)
	case !sure:
		m.say("Claim %s would get the empty directory %s on %s, and its pods would start without their data.", name, at.Path, at.Node)
		m.say("If the disk is only not mounted, mount it instead.")
		return nil
	}
	if err := m.refuseRunning(ctx, claim); err != nil {
		return err
	}
	if err := m.Files(ctx, at, opReset, nil, io.Discard); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	m.clearLoss(ctx, pv)
	m.say("Claim %s has an empty volume on %s.", name, at.Node)
	return nil
}

// refuseRunning fails if a container still runs on a lost volume. It would go on writing to the old directory.
func (m Migrator) refuseRunning(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	pods, err := m.Client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	running := func(status corev1.ContainerStatus) bool { return status.State.Running != nil }
	for i := range pods.Items {
		if pod := &pods.Items[i]; Uses(pod, claim.Name) && slices.ContainsFunc(pod.Status.ContainerStatuses, running) {
			return errUsedBy(pod)
		}
	}
	return nil
}

func (m Migrator) clearLoss(ctx context.Context, pv *corev1.PersistentVolume) {
	if localvolume.Is(pv) {
		_ = node.ReportLoss(ctx, m.Client, pv, false, nil) // or the node does so a little later
	}
}

func (m Migrator) fileClaim(ctx context.Context, name string) (*corev1.PersistentVolumeClaim, error) {
	namespace, short, _ := strings.Cut(name, "/")
	if namespace == "" || short == "" {
		return nil, fmt.Errorf("%q is not a claim: use NAMESPACE/CLAIM", name)
	}
	claim, err := m.Client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, short, metav1.GetOptions{})
	switch {
	case err != nil:
		return nil, err
	case claim.DeletionTimestamp != nil:
		return nil, errors.New("the claim is being deleted")
	case ptr.Deref(claim.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock:
		return nil, errors.New("the claim has volume mode Block, so it has no files")
	}
	return claim, nil
}

func (m Migrator) stoppedClaim(ctx context.Context, name string) (*corev1.PersistentVolumeClaim, error) {
	claim, err := m.fileClaim(ctx, name)
	if err != nil {
		return nil, err
	}
	return claim, m.awaitStopped(ctx, claim)
}

// stopTimeout is how long a pod may take to terminate, as after `peer scale --replicas 0`.
const stopTimeout = time.Minute

var errTerminating = errors.New("is still terminating")

// awaitStopped fails if a pod uses a claim or may yet start on it. Completed pods do not count.
func (m Migrator) awaitStopped(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	terminating := func(err error) bool { return errors.Is(err, errTerminating) }
	return sleep.Retry(ctx, sleep.Retries{Every: 200 * time.Millisecond, Timeout: stopTimeout, If: terminating}, func() error {
		pods, err := m.Client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		users := slices.DeleteFunc(pods.Items, func(pod corev1.Pod) bool { return !Uses(&pod, claim.Name) || placement.Finished(&pod) })
		if i := slices.IndexFunc(users, func(pod corev1.Pod) bool { return pod.DeletionTimestamp == nil }); i >= 0 {
			return errUsedBy(&users[i])
		}
		if len(users) == 0 {
			return nil
		}
		return fmt.Errorf("pod %s uses the claim, and %w", users[0].Name, errTerminating)
	})
}

// locate finds the volume of a claim, and a reachable node that has its files.
func (m Migrator) locate(ctx context.Context, claim *corev1.PersistentVolumeClaim,
	preferred string) (pv *corev1.PersistentVolume, at Location, err error) {
	if claim.Status.Phase != corev1.ClaimBound {
		return nil, at, errors.New("the claim is not bound, so it has no volume")
	}
	if pv, err = m.Client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{}); err != nil {
		return nil, at, err
	}
	at.Volume = pv.Name
	if localvolume.Is(pv) {
		at.Path = pv.Spec.Local.Path
	}
	if at.Node, err = m.sourceNode(pv, preferred); err != nil {
		return nil, at, err
	}
	if _, err = m.reachableNode(ctx, at.Node); apierrors.IsNotFound(err) && at.Path != "" {
		err = fmt.Errorf("the volume was on node %s, which was removed. %s", at.Node, localvolume.RemedyWithoutNode(claim.Namespace+"/"+claim.Name))
	}
	return pv, at, err
}

// whileStopped is the caller's side of Files.held. send writes the operation's input.
func (m Migrator) whileStopped(ctx context.Context, claim *corev1.PersistentVolumeClaim, at Location, op filetree.Operation,
	send func(io.Writer) error, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, feed := io.Pipe()
	defer in.Close()
	output := &afterHandshake{to: out, held: func() error {
		if err := m.awaitStopped(ctx, claim); err != nil {
			return err
		}
		go func() {
			if _, err := feed.Write([]byte{0}); err != nil || send(feed) != nil {
				cancel() // a connection has no other way to say that no more input comes
			}
			_ = feed.Close()
		}()
		return nil
	}}
	return m.Files(ctx, at, op, in, output)
}

// afterHandshake calls held for the first byte, and passes the others on.
type afterHandshake struct {
	to    io.Writer
	held  func() error
	begun bool
}

func (w *afterHandshake) Write(p []byte) (int, error) {
	if w.begun || len(p) == 0 {
		return w.to.Write(p)
	}
	w.begun = true
	if err := w.held(); err != nil || len(p) == 1 {
		return 1, err
	}
	n, err := w.to.Write(p[1:])
	return n + 1, err
}

// boundedWriter limits a response that is kept in memory, because it may come from a guest.
type boundedWriter struct {
	to   io.Writer
	left int
}

func (w *boundedWriter) Write(p []byte) (int, error) {
	w.left -= len(p)
	if w.left < 0 {
		return 0, errors.New("the node's response is too long")
	}
	return w.to.Write(p)
}
