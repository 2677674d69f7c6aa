package compose

import (
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// MovingAnnotation is "true" on a claim that `peer up` has created for data of this machine. The release removes it, so no service has used a
// claim that has it, and its data may be missing.
const MovingAnnotation = "compose.shoal.io/moving-in"

// MovedAnnotation is "true" on a claim into which `peer up` has copied data of this machine. It is in no release, and so it stays.
const MovedAnnotation = "compose.shoal.io/moved-in"

// CopyAnnotation accompanies MovedAnnotation, and identifies the data that was copied.
const CopyAnnotation = "compose.shoal.io/copy"

// Move is a claim, and where Docker would have its data.
type Move struct {
	Claim string
	// Name is for messages.
	Name string
	// The data is in the directory Path, in the volume Volume, or in the anonymous volume of Service at Target.
	Path, Volume, Service, Target string
	// Delivered is set for a directory that the release itself brings, and Required if the claim must not start empty.
	Delivered, Required bool
	// Resumed is set if the claim has MovingAnnotation.
	Resumed bool
	// Annotations and Created are those of a claim that a release has used.
	Annotations map[string]string
	Created     time.Time
	// Pods must run on the claim's node. Home is that node, if it is decided.
	Pods []*corev1.PodTemplateSpec
	Home string
}

// isUnused reports whether no release has had a claim.
func (c *converter) isUnused(name string) bool {
	old := c.claimNamed(name)
	return old == nil || old.Annotations[MovingAnnotation] != ""
}

// needsMove reports whether a mounted directory is too large to be delivered, or cannot be read by this user. The project's own directory is
// never taken for data: no later edit would arrive.
func (c *converter) needsMove(b bind) bool {
	local := c.Project.Paths[b.Source]
	return local.hasData() && !local.fitsUpload() && !b.service.global && !within(filepath.ToSlash(c.Project.WorkingDir), c.locate(b.name))
}

func (c *converter) addMove(move Move) {
	switch {
	case slices.ContainsFunc(slices.Concat(c.result.Moves, c.result.Missed), func(other Move) bool { return other.Claim == move.Claim }):
	case c.isUnused(move.Claim):
		c.result.Moves = append(c.result.Moves, move)
	default:
		move.Created = c.claimNamed(move.Claim).CreationTimestamp.Time
		move.Annotations = c.claimNamed(move.Claim).Annotations
		c.result.Missed = append(c.result.Missed, move)
	}
}

// findMoves completes the moves when the services are placed, and refuses to start on a claim whose copy was interrupted.
func (c *converter) findMoves() {
	for i := range c.result.Moves {
		move := &c.result.Moves[i]
		move.Resumed = c.claimNamed(move.Claim) != nil
		move.Required = move.Required || move.Resumed
		for _, group := range slices.Concat(c.groups(true), c.groups(false)) {
			homes := c.homes(group)
			if len(homes) > 1 || !slices.ContainsFunc(group, func(s *service) bool { return slices.Contains(s.claims, move.Claim) }) {
				continue
			}
			for _, s := range group {
				move.Pods = append(move.Pods, &s.pod)
			}
			if len(homes) == 1 {
				move.Home = homes[0]
			}
			break
		}
	}
	for _, name := range sortedKeys(c.claims) {
		found := slices.ContainsFunc(c.result.Moves, func(move Move) bool { return move.Claim == name })
		if own := c.claims[name]; own.old != nil && c.isUnused(name) && (!c.MayCopyData || !found) {
			c.refuse(own.key, "run `peer up --copy-data=all` on the machine that has the data, or delete the claim to start empty",
				"the copy of data into the claim %s was interrupted", name)
		}
	}
}
