package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"

	"shoal/cli/client/compose"
	"shoal/cli/client/localengine"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// Values of --copy-data. Any other asks.
const (
	copyAllData = "all"
	copyNoData  = "none"
)

// mayCopyData reports whether the user has asked for this machine's data, or can be asked.
func (c *Command) mayCopyData(std stdio.Streams) bool {
	return c.CopyData == copyAllData || c.CopyData != copyNoData && c.MayAsk(std)
}

// transfer is data on this machine for a new claim.
type transfer struct {
	compose.Move
	data localengine.Data
	// engine reads the data. It is nil for a directory that this process reads.
	engine   *localengine.Engine
	manifest releaseapi.Manifest
	node     string
}

func (t transfer) String() string {
	if t.data.Volume != "" {
		return t.Name + " in " + t.engine.Command
	}
	return t.Name
}

// offerMoves finds the data for the release's new claims, and asks whether to copy it. Without a terminal, --copy-data must say so.
func (c *Command) offerMoves(ctx context.Context, std stdio.Streams, d *deployment) error {
	transfers := transfersOf(d.moves, d.manifests)
	var missed []transfer
	if c.CopyData == copyAllData {
		missed = transfersOf(d.missed, d.manifests)
	}
	if len(transfers)+len(missed) == 0 || c.CopyData == copyNoData || d.preview != nil {
		return nil
	}
	m := &moveIn{target: d.target, files: d.images.project}
	var failures []error
	m.engines, failures = localengine.Find(ctx)
	m.failure = errors.Join(failures...)
	if err := c.checkEngines(std, m, transfers); err != nil {
		return err
	}
	if err := m.find(transfers); err != nil {
		return err
	}
	if err := cmp.Or(m.checkOwners(std.Out, c.CopyData == copyAllData), m.checkExisting(ctx, std.Out, missed, d.deployed)); err != nil {
		return err
	}
	if c.CopyData == copyAllData {
		m.reportUncopied(std.Out, transfers)
		if len(m.copied()) == 0 && len(m.transfers) > 0 { // the release itself copies these directories
			if err := m.checkWriters(ctx); err != nil {
				return fmt.Errorf("%w, or pass --copy-data=none; nothing was changed", err)
			}
		}
	}
	if len(m.copied()) == 0 || !c.mayCopyData(std) {
		return errors.Join(m.checkDeliveredWriters(std.Out), m.refuseLeftData(std, c.DryRun))
	}
	if err := cmp.Or(m.checkSources(ctx), m.chooseNodes(ctx)); err != nil {
		err = fmt.Errorf("cannot copy this machine's data: %w", err)
		if c.CopyData == copyAllData {
			return err
		}
		warning.Failed.Printf(std.Out, "%s", stdio.Plain(err.Error()))
		return m.decline(ctx, std, err)
	}
	fmt.Fprintln(std.Out, "Data on this machine, to copy before the services start:")
	for _, t := range m.copied() {
		fmt.Fprintln(std.Out, stdio.Plain(fmt.Sprintf("  copy    %s to persistentvolumeclaim/%s on %s", t, t.Claim, t.node)))
	}
	if c.CopyData != copyAllData && !c.DryRun {
		if err := c.Confirm(ctx, std, "Copy it? The originals stay as they are."); err != nil {
			return m.decline(ctx, std, err)
		}
	}
	d.moveIn = m
	if err := m.checkWriters(ctx); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	return nil
}

// checkEngines deals with an engine that does not respond, and that may have the data of a new claim or a container that writes to it.
func (c *Command) checkEngines(std stdio.Streams, m *moveIn, transfers []transfer) error {
	if m.failure == nil || !slices.ContainsFunc(transfers, func(t transfer) bool { return m.locate(t).engine == nil }) {
		return nil
	}
	problem := "this machine's volumes were not searched for the project's data: " + stdio.Plain(m.failure.Error())
	if c.CopyData == copyAllData {
		return fmt.Errorf("%s\nStart the engine, use a user who may reach it, or pass --copy-data=none; nothing was changed", problem)
	}
	fmt.Fprintln(std.Out, "note:", problem)
	return nil
}

func (m *moveIn) decline(ctx context.Context, std stdio.Streams, answer error) error {
	if ctx.Err() != nil {
		return answer
	}
	for _, t := range m.copied() {
		if t.Required {
			return fmt.Errorf("%s cannot be deployed without its data: copy it, or name its mount in `x-shoal.data` for an empty volume; "+
				"nothing was changed", stdio.Plain(t.Name))
		}
	}
	fmt.Fprintln(std.Out, "The claims start without this machine's data.")
	return nil
}

// transfersOf returns the moves whose claims are in a release.
func transfersOf(moves []compose.Move, manifests []releaseapi.Manifest) (transfers []transfer) {
	for _, move := range moves {
		i := slices.IndexFunc(manifests, func(manifest releaseapi.Manifest) bool {
			part, err := compose.ReadPart(manifest)
			return err == nil && part.Kind == "PersistentVolumeClaim" && part.Name == move.Claim
		})
		if i >= 0 {
			transfers = append(transfers, transfer{Move: move, manifest: manifests[i], data: localengine.Data{Dir: move.Path}})
		}
	}
	return transfers
}

// locate finds the data of a transfer, and decides who reads it.
func (m *moveIn) locate(t transfer) transfer {
	for _, engine := range m.engines {
		volume := cmp.Or(t.Volume, engine.VolumeAt(m.files.Name, t.Service, t.Target))
		switch {
		case t.engine != nil:
		case t.Path == "" && slices.Contains(engine.Volumes, volume):
			t.engine = engine
			t.data.Volume = volume
		case t.Path != "" && engine.Knows(m.files.Name) && !engine.IsRemotePodman(): // only the engine knows the owners that its containers saw
			t.engine = engine
		}
	}
	if remapping := m.remappingEngine(); remapping != nil && (t.engine == nil || !t.engine.Remaps()) && m.subordinateOwner(t.Path) != 0 {
		t.engine = remapping
	}
	if t.engine == nil && len(m.engines) > 0 && m.files.Paths[t.Path].Kind == compose.Unreadable {
		t.engine = m.engines[0]
	}
	return t
}

// find keeps the transfers whose data exists.
func (m *moveIn) find(transfers []transfer) error {
	for _, t := range transfers {
		if t = m.locate(t); t.data != (localengine.Data{}) {
			m.transfers = append(m.transfers, t)
		} else if t.Resumed {
			return fmt.Errorf("the copy into the claim %s was interrupted, and %s is not on this machine: "+
				"run the command where it is, or delete the claim to start empty; nothing was changed", t.Claim, stdio.Plain(t.Name))
		}
	}
	return nil
}

// reportUncopied names the volumes that --copy-data=all does not copy.
func (m *moveIn) reportUncopied(out io.Writer, transfers []transfer) {
	for _, t := range transfers {
		if t.Volume != "" && m.locate(t).engine == nil {
			fmt.Fprintf(out, "note: the claim %s starts empty, because %s was not found on this machine\n", t.Claim, stdio.Plain(t.Name))
		}
	}
}

// printLateCopy prints the commands that get a volume into a claim that exists. They keep the claim's files, and touch no other claim.
// They are chained, so that a failed export deletes nothing.
func (m *moveIn) printLateCopy(out io.Writer, t transfer) {
	fmt.Fprintln(out, "  To save the claim's files, and to replace the claim by a copy of the volume:")
	fmt.Fprintln(out, stdio.Chain(runtime.GOOS, "    ",
		"peer down -n "+m.namespace,
		fmt.Sprintf("peer volume export %s/%[2]s %[2]s.tar.gz", m.namespace, t.Claim),
		fmt.Sprintf("peer delete pvc %s -n %s", t.Claim, m.namespace),
		"peer up -n "+m.namespace+" --copy-data=all"))
}

// refuseLeftData is for a release that copies nothing, although the user has not said so. The conversion has named the directories that stay behind.
func (m *moveIn) refuseLeftData(std stdio.Streams, dryRun bool) error {
	var reasons []string
	for _, t := range m.transfers {
		if t.data.Volume != "" {
			reasons = append(reasons, stdio.Plain(fmt.Sprintf("the claim %s would start empty, although this machine has %s", t.Claim, t)))
		}
	}
	const choice = "--copy-data=all to copy it, or --copy-data=none to start empty"
	switch {
	case len(reasons) == 0:
	case dryRun:
		warning.Accepted.Printf(std.Out, "%s; with --yes, that needs %s", strings.Join(reasons, "; "), choice)
	default:
		return fmt.Errorf("%s: pass %s; nothing was changed", strings.Join(reasons, "; "), choice)
	}
	return nil
}

// checkSources refuses data that its engine cannot copy exactly, before any claim is created.
func (m *moveIn) checkSources(ctx context.Context) error {
	for _, t := range m.copied() {
		if t.engine != nil {
			if err := t.engine.Check(ctx, t.data); err != nil {
				return fmt.Errorf("%s: %w", stdio.Plain(t.String()), err)
			}
		}
	}
	return nil
}
