package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/bytesize"
	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/internal/rules/podvolumes"
	"shoal/internal/rules/reclaim"
	"shoal/internal/warning"
	"shoal/peer/maintenance/evacuate"
	"shoal/peer/wire/adminapi"
	"shoal/placement"
	"shoal/placement/advice"
)

// check plans each claim, and finds what would fail after the pods have stopped. It leaves out the claims that have moved already.
func (m Migrator) check(ctx context.Context, request Request, interrupted []moves.Readiness) (plans []*plan, err error) {
	for _, target := range request.Claims {
		p, err := m.plan(ctx, target, request)
		switch {
		case errors.Is(err, errMigrated):
			m.say("Claim %s is migrated already.", target.Claim)
		case err != nil && len(request.Claims) > 1:
			return nil, fmt.Errorf("claim %s: %w", target.Claim, err)
		case err != nil:
			return nil, err
		default:
			plans = append(plans, p)
		}
	}
	if err := m.gather(ctx, plans, request); err != nil {
		return nil, err
	}
	if err := checkRoom(plans); err != nil || len(plans) == 0 {
		return nil, err
	}
	for _, p := range plans {
		p.Set = plans[0].Target.Volume
		p.SetSize = len(plans)
		files := "its files" // a volume in use may not have been measured
		if p.files.Files > 0 {
			files = fmt.Sprintf("%d files (%s)", p.files.Files, bytesize.Format(p.files.Bytes))
		}
		m.say("Claim %s: %s move from class %s on %s to class %s on %s.", p.claimKey(), files,
			p.sourceClass, p.Source.Node, p.volume.Spec.StorageClassName, p.Target.Node)
	}
	if request.InUse {
		return plans, nil
	}
	return plans, m.checkUsers(ctx, setOf(plans), request, interrupted)
}

// gather chooses the node of each replicated claim that becomes local and has no node in the request. The claims of a pod must end up on one node,
// but the replicas that serve them may be on several.
func (m Migrator) gather(ctx context.Context, plans []*plan, request Request) error {
	if !slices.ContainsFunc(plans, func(p *plan) bool { return p.anyNode }) {
		return nil
	}
	cluster, err := evacuate.ReadCluster(ctx, m.Client)
	if err != nil {
		return err
	}
	local := slices.DeleteFunc(slices.Clone(plans), func(p *plan) bool { return !p.LocalTarget })
	pods := slices.Concat(setOf(local).usersAmong(cluster.Pods), cluster.Idle)
	usersOf := func(p *plan) (names []string) {
		for _, pod := range pods {
			if (set{p.journal}).isUsedBy(pod) {
				names = append(names, pod.Namespace+"/"+pod.Name)
			}
		}
		return names
	}
	for _, together := range podvolumes.Sets(local, usersOf) {
		node := commonNode(together, pods)
		for _, p := range together {
			if !p.anyNode || p.Target.Node == node {
				continue
			}
			p.to.Node = node
			next, err := m.plan(ctx, p.to, request)
			if err != nil {
				return fmt.Errorf("claim %s: %w", p.to.Claim, err)
			}
			*p = *next
		}
	}
	return nil
}

// commonNode prefers a node that one of the claims must have, and then the node of one of their pods.
func commonNode(plans []*plan, pods []*corev1.Pod) string {
	if i := slices.IndexFunc(plans, func(p *plan) bool { return !p.anyNode }); i >= 0 {
		return plans[i].Target.Node
	}
	for _, pod := range pods {
		if pod.Spec.NodeName != "" && setOf(plans).isUsedBy(pod) {
			return pod.Spec.NodeName
		}
	}
	return plans[0].Target.Node
}

// checkRoom makes sure that each target holds its files, and each disk its targets.
func checkRoom(plans []*plan) error {
	needed := map[Location]int64{}
	disk := func(p *plan) Location {
		return Location{Node: p.Target.Node, Path: localvolume.NodePathAt(p.Target.Path, p.Target.Volume)}
	}
	for _, p := range plans {
		switch {
		case p.LocalTarget: // which does not enforce its size
			needed[disk(p)] += p.files.Bytes
		case p.files.Bytes > p.record.Size/10*9: // a new file system takes up to a tenth for itself
			return fmt.Errorf("the files of claim %s need %s, which does not fit a volume of %s: choose a larger one with --size", p.claimKey(),
				bytesize.Format(p.files.Bytes), bytesize.Format(p.record.Size))
		default:
			needed[disk(p)] += p.record.Size
		}
	}
	for _, p := range plans {
		if sum := needed[disk(p)]; sum > p.free {
			return fmt.Errorf("node %s has %s of free space, and the new volumes need %s",
				p.Target.Node, bytesize.Format(p.free), bytesize.Format(sum))
		}
	}
	return nil
}

// checkUsers refuses to stop pods that could not start on the targets, and notes in the journals how ready they are. A workload that is stopped
// already gets only a warning: its other claims may move with the next command.
func (m Migrator) checkUsers(ctx context.Context, s set, request Request, interrupted []moves.Readiness) error {
	cluster, err := evacuate.ReadCluster(ctx, m.Client)
	if err != nil {
		return err
	}
	view := cluster.View()
	users := s.usersAmong(cluster.Pods)
	idle := advice.Startable(view, slices.DeleteFunc(cluster.Idle, func(pod *corev1.Pod) bool { return !s.isUsedBy(pod) }), cluster.Now)
	strict := request.Restart != nil && !request.Restart.AllowOutage
	for _, pod := range users {
		leaves := func(j *journal) bool {
			return j.LocalTarget && j.Target.Node != pod.Spec.NodeName && Uses(pod, j.Claim.Name)
		}
		if why, remedy := cluster.Pin(pod); why != "" && strict && slices.ContainsFunc(s, leaves) {
			return fmt.Errorf("pod %s cannot leave its node, because %s: %s", pod.Name, why, remedy)
		}
		if loss := evacuate.Loss(pod); loss != "" && request.Restart != nil {
			m.say("Pod %s %s.", pod.Name, loss)
		}
	}
	err = m.prepare(ctx, s, view, advice.Relocation{Pods: evacuate.Replaced(users), Stopped: users}, request.DryRun)
	if err != nil && strict {
		return err
	}
	if err == nil {
		err = m.prepare(ctx, s, view, advice.Relocation{Idle: idle}, request.DryRun)
	}
	if err != nil {
		m.say("%s", warning.Unavailable.Sentencef("%v.", err))
	}
	if strict {
		for _, j := range s {
			j.Workloads = slices.Concat(cluster.ReadinessOf(users), interrupted)
		}
	}
	return nil
}

// prepare asks the scheduler where pods would run with the targets of a set, and gets their images there.
func (m Migrator) prepare(ctx context.Context, s set, view *placement.View, move advice.Relocation, dryRun bool) error {
	move.Claims = map[string]string{}
	for _, j := range s {
		move.Claims[j.claimKey()] = j.Target.Node
	}
	nodes, obstacle := move.Apply(view, time.Now())
	if obstacle != nil {
		for _, j := range s {
			if !j.LocalTarget { // replicas follow a pod that does not fit beside the first one
				move.Claims[j.claimKey()] = ""
			}
		}
		nodes, obstacle = move.Apply(view, time.Now())
	}
	if obstacle != nil {
		if left := leftBehind(view, obstacle.Pod, move); len(left) > 0 {
			return fmt.Errorf("%w. Move its other local claims too: %s", obstacle, strings.Join(left, " "))
		}
		return obstacle
	}
	ready := slices.DeleteFunc(move.Pods, func(pod *corev1.Pod) bool { return !placement.Ready(pod) })
	for _, pod := range slices.Concat(ready, move.Idle) {
		if err := m.Pulls.PullImages(ctx, adminapi.ImagePull{Node: nodes[pod], Pod: pod, DryRun: dryRun}); err != nil {
			return fmt.Errorf("pod %s/%s could not start on %s: %w", pod.Namespace, pod.Name, nodes[pod], err)
		}
	}
	return nil
}

// leftBehind returns the local claims of a pod that are neither part of a move nor on one of its targets.
func leftBehind(view *placement.View, pod *corev1.Pod, move advice.Relocation) (names []string) {
	targets := slices.Collect(maps.Values(move.Claims))
	for _, claim := range view.Claims.In(pod.Namespace) {
		name := claim.Namespace + "/" + claim.Name
		_, moving := move.Claims[name]
		pv, bound := view.Volumes.Get("", claim.Spec.VolumeName)
		if !moving && bound && Uses(pod, claim.Name) && localvolume.Is(pv) && !slices.Contains(targets, reclaim.NodeOf(pv)) {
			names = append(names, name)
		}
	}
	return names
}
