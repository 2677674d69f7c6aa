// Package migrate moves the files of claims to new volumes: between the local and the replicated storage class, or to another node. It is the
// only mover, and the claims of one request move as a set.
//
//	check     the request, the free space for all claims, the scheduler's answer for their pods, and the images; change nothing
//	copy      create the targets, hold the claims, stop their pods, copy the files, compare the checksums of both trees
//	switch    re-create each claim, bound to its target: its class and its volume are immutable. Then lift all holds
//	release   once the pods are ready, give the sources their reclaim policies back
//
// The sources are only read. Until a container has run on the targets, a failure binds all claims to their sources again. The state of each
// claim is a journal in an annotation of its target, so the meta leader continues a migration whose peer has died: see [Migrator.Resume].
//
// [Migrator.Export], [Migrator.Import] and [Migrator.Reset] reach the files of a claim in the same way, and keep its volume.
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

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/moves"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/placement/replvol"
	"shoal/runtime/filetree"
)

// Request describes a migration.
type Request = adminapi.VolumeMigration

// Migrator runs migrations.
type Migrator struct {
	Client kubernetes.Interface
	// Volumes and Alive are only used for replicated volumes.
	Volumes *records.Volumes
	Alive   func(*replvol.Member) bool
	// Files runs an operation on the files of a PersistentVolume on a node. See [Files.Do].
	Files func(ctx context.Context, at Location, op filetree.Operation, in io.Reader, out io.Writer) error
	Pulls adminapi.PullCalls
	// Grace is that of [evacuate.Pods].
	Grace    time.Duration
	Progress func(string)
	// Self is this peer's node, and Invited returns the namespaces that may use guests. Only an import into a new claim needs them.
	Self    string
	Invited func(context.Context) (map[string]bool, error)
}

// Location is a PersistentVolume and the node on which its files are accessed.
type Location struct {
	Node   string `json:"node"`
	Volume string `json:"volume"`
	// Path is the directory of a local volume. A migration sets it only for a target on another disk.
	Path string `json:"path,omitempty"`
}

// Run migrates claims. It first completes an unfinished migration of one of them whose copies are verified, and rolls any other back. If ctx ends
// before the copies are verified, Run rolls back; afterwards it goes on.
func (m Migrator) Run(ctx context.Context, request Request) error {
	namespace, err := validate(request)
	switch {
	case err != nil:
		return err
	case request.DryRun:
		return m.run(ctx, ctx, request)
	}
	return m.exclusively(ctx, namespace, func(locked context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(locked, cancel)()
		return m.run(ctx, locked, request)
	})
}

// validate returns the namespace of a request's claims. Only a dry run may span several.
func validate(request Request) (namespace string, err error) {
	seen := map[string]bool{}
	for _, c := range request.Claims {
		switch own, name, _ := strings.Cut(c.Claim, "/"); {
		case own == "" || name == "" || len(validation.IsDNS1123Label(own)) > 0:
			return "", fmt.Errorf("%q is not a claim: use NAMESPACE/CLAIM", c.Claim)
		case seen[c.Claim]:
			return "", fmt.Errorf("claim %s is named twice", c.Claim)
		case namespace != "" && own != namespace && !request.InUse:
			return "", errors.New("claims that move together must be in one namespace")
		default:
			namespace = own
			seen[c.Claim] = true
		}
	}
	switch {
	case len(request.Claims) == 0:
		return "", errors.New("no claim was named: use NAMESPACE/CLAIM")
	case request.InUse && !request.DryRun:
		return "", errors.New("a claim that pods use cannot be migrated")
	case request.Restart != nil && request.Restart.Timeout <= 0:
		return "", fmt.Errorf("the timeout %s is not a positive duration", request.Restart.Timeout)
	}
	return namespace, nil
}

// run takes the steps that a client may interrupt under ctx, and the others under locked.
func (m Migrator) run(ctx, locked context.Context, request Request) error {
	earlier, err := m.sets(ctx)
	if err != nil {
		return err
	}
	earlier = slices.DeleteFunc(earlier, func(s set) bool { return !slices.ContainsFunc(request.Claims, s.has) })
	if request.Claims, err = m.settle(locked, earlier, request); err != nil || request.Abort {
		return err
	}
	var interrupted []moves.Readiness // their pods may not have started again yet
	for _, s := range earlier {
		interrupted = append(interrupted, s[0].Workloads...)
	}
	plans, err := m.check(ctx, request, interrupted)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if request.DryRun || len(plans) == 0 {
		return nil
	}
	if err := m.copy(ctx, plans, request.Restart); err != nil {
		return m.fail(locked, setOf(plans), err, unobserved)
	}
	return m.complete(locked, setOf(plans), request.Restart)
}

// settle ends the unfinished migrations of a request's claims, and returns the claims that still have to move.
func (m Migrator) settle(ctx context.Context, earlier []set, request Request) (left []adminapi.ClaimTarget, err error) {
	left = slices.Clone(request.Claims)
	if request.Abort && len(earlier) == 0 {
		return nil, fmt.Errorf("claim %s has no unfinished migration", left[0].Claim)
	}
	for _, s := range earlier {
		resume := !request.Abort && s.isVerified()
		if resume {
			left = slices.DeleteFunc(left, s.has)
		}
		switch {
		case request.DryRun && resume:
			m.say("An interrupted migration of %s to %s has a verified copy. It would be completed.", s, s[0].Target.Node)
		case request.DryRun:
			m.say("An interrupted migration of %s to %s is rolled back.", s, s[0].Target.Node)
		case resume:
			m.say("Resuming the interrupted migration of %s to %s.", s, s[0].Target.Node)
			for _, j := range s {
				j.KeepSource = j.KeepSource || request.KeepSource
			}
			err = m.complete(ctx, s, request.Restart)
		default:
			if err = m.rollBack(ctx, s, ordered); err == nil {
				m.say("Rolled the interrupted migration of %s back.", s)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return left, nil
}

func (m Migrator) say(format string, values ...any) { m.Progress(fmt.Sprintf(format, values...)) }

// ask runs an operation that answers in JSON.
func (m Migrator) ask(ctx context.Context, at Location, op filetree.Operation, answer any) error {
	var out bytes.Buffer
	if err := m.Files(ctx, at, op, nil, &boundedWriter{&out, 64 << 10}); err != nil {
		return err
	}
	return json.Unmarshal(out.Bytes(), answer)
}
