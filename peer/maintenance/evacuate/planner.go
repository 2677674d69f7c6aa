package evacuate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/localvolume"
	"shoal/placement"
	"shoal/placement/advice"
)

// planner makes one plan.
type planner struct {
	*Snapshot
	Request
	Plan
	Limits
	// view is the cluster after the steps that are decided so far.
	view *placement.View
	// volumes are those of bound claims, and tied says which of those claims are usable only while the node is up.
	volumes    map[string]*corev1.PersistentVolume
	tied       map[string]bool
	replicated []string
	// moved has the targets of claims in this plan, and unfinished those of earlier migrations.
	moved, unfinished map[string]string
}

// NewPlan decides what happens to the node's pods and local claims.
func NewPlan(s *Snapshot, request Request, limits Limits) Plan {
	p := &planner{Snapshot: s, Request: request, Limits: limits, view: s.View(), moved: map[string]string{}}
	p.successors = map[*corev1.Pod]string{}
	if node := p.node(request.Node); node != nil { // a witness has none
		p.empty(node)
	}
	p.recallDisruptions()
	slices.SortStableFunc(p.Steps, byAction)
	return p.Plan
}

func byAction(a, b Step) int { return slices.Index(order, a.Action) - slices.Index(order, b.Action) }

func (p *planner) empty(node *corev1.Node) {
	p.findVolumes(node)
	var idle []*corev1.Pod
	if p.Leave {
		p.view.Upsert(advice.Healthy(node))
		idle = advice.Startable(p.view, p.Idle, p.Now)
	} else {
		for _, claim := range p.Unreplicated {
			p.tied[claim] = true
		}
	}
	p.withdraw(node)
	steps := p.groups(idle)
	unused := maps.Clone(p.tied)
	for i := range steps {
		p.decide(&steps[i])
		for _, claim := range p.tiedClaims(steps[i].members()) {
			delete(unused, claim)
		}
	}
	if p.Leave {
		for _, claim := range slices.Sorted(maps.Keys(unused)) {
			steps = append(steps, Step{Action: Migrate, Claims: []string{claim}})
		}
	}
	slices.SortStableFunc(steps, byAction) // an earlier step takes capacity from a later one
	for _, step := range steps {
		switch step.Action {
		case Migrate:
			p.chooseTarget(&step)
		case Surge, Restart:
			p.checkRestart(&step)
		}
		p.add(step)
	}
	for _, pod := range idle {
		if step := (Step{idle: []*corev1.Pod{pod}}); len(p.tiedClaims(step.idle)) == 0 {
			if obstacle := p.place(&step, nil, ""); obstacle != nil {
				p.strand(&step, "could not start without this node ("+obstacle.Message+")")
				p.add(step)
			}
		}
	}
	p.noteBudgets()
}

// groups returns a step without an action for the pods that have to go, joined wherever they share a claim. They include the idle pods that have
// a claim of the node, and the pods that wait for one or have moved with one, as after an interruption.
func (p *planner) groups(idle []*corev1.Pod) (groups []Step) {
	for i := range p.Pods {
		pod := &p.Pods[i]
		alone := Step{pods: []*corev1.Pod{pod}}
		tied := len(p.tiedClaims(alone.pods)) > 0
		if exits.IsFinal(pod) && (!p.Leave || !tied) {
			continue // it gets a tombstone when the node goes
		}
		if !placement.Finished(pod) && (pod.Spec.NodeName == p.Node || p.Leave && tied) && (tied || !BelongsToNode(pod)) {
			groups = join(groups, alone)
		}
	}
	for _, pod := range idle {
		if alone := (Step{idle: []*corev1.Pod{pod}}); len(p.tiedClaims(alone.idle)) > 0 {
			groups = join(groups, alone)
		}
	}
	return groups
}

// join adds a group of one pod, and merges all groups with it that share one of the pod's claims.
func join(groups []Step, joined Step) []Step {
	claims := claimsOf(joined.members()[0])
	shares := func(other *corev1.Pod) bool {
		return slices.ContainsFunc(claimsOf(other), func(claim string) bool { return slices.Contains(claims, claim) })
	}
	groups = slices.DeleteFunc(groups, func(group Step) bool {
		if !slices.ContainsFunc(group.members(), shares) {
			return false
		}
		joined.pods = slices.Concat(group.pods, joined.pods)
		joined.idle = slices.Concat(group.idle, joined.idle)
		return true
	})
	return append(groups, joined)
}

func (p *planner) tiedClaims(pods []*corev1.Pod) (claims []string) {
	for _, pod := range pods {
		claims = append(claims, slices.DeleteFunc(claimsOf(pod), func(claim string) bool { return !p.tied[claim] })...)
	}
	slices.Sort(claims)
	return slices.Compact(claims)
}

// decide chooses the action for a group, before the scheduler is asked. A step without an action is refused, for the reason in its effect.
func (p *planner) decide(step *Step) {
	group := step.pods
	claims := p.tiedClaims(step.members())
	pinned, remedy := p.pinned(group, claims)
	switch {
	case slices.ContainsFunc(group, wouldStayExited) && !p.AllowOutage:
		once := p.WorkloadOf(group[slices.IndexFunc(group, wouldStayExited)])
		step.Effect = once + ` has restart: "no", so nothing would start it again: let it finish, remove that line, or accept that with ` +
			AllowOutageFlag
	case !slices.ContainsFunc(group, isReplaced) && (len(claims) == 0 || !p.Leave):
		step.Action = Stay
		step.Effect = "is deleted, and nothing re-creates it"
		if wouldStayExited(group[0]) {
			step.Effect = "STAYS DOWN: it " + Loss(group[0])
		} else if owner := metav1.GetControllerOfNoCopy(group[0]); owner != nil {
			step.Effect = "is interrupted, which counts against its backoffLimit"
			if p.Leave && !p.fitsElsewhere(group) {
				step.Effect += ", and no other node fits it now"
			}
		} else if !p.Leave {
			step.Effect = "is stopped, and nothing starts it again"
		}
	case !p.Leave && (len(claims) > 0 || pinned != ""):
		step.Action = Stay
		if len(claims) > 0 {
			pinned = "the data of " + strings.Join(claims, ", ") + " is only on this node"
		}
		step.Effect = pauses + " until the host is back: " + pinned
	case pinned != "":
		step.Effect = pinned + ": " + remedy
	case len(claims) > 0:
		step.Action = Migrate
		step.Claims = claims
	case slices.ContainsFunc(group, toleratesCordon):
		step.Action = Stay
		step.Effect = pauses + " while it restarts on another node, when the peer leaves"
		p.checkRestart(step)
	case len(group) == 1 && p.maySurge(group[0]):
		step.Action = Surge
		step.Effect = "keeps serving: its successor is ready before it stops"
	default:
		step.Action = Restart
		step.Effect = pauses + " while it restarts on another node"
	}
}

// fitsElsewhere reports whether the pods of Jobs could start again on another node, once they have stopped.
func (p *planner) fitsElsewhere(pods []*corev1.Pod) bool {
	_, obstacle := advice.Relocation{Stopped: pods, Idle: pods}.Apply(p.view, p.Now)
	return obstacle == nil
}

// checkRestart leaves pods on the node if their successors would fit on no other.
func (p *planner) checkRestart(step *Step) {
	obstacle := p.place(step, nil, "")
	if obstacle == nil {
		return
	}
	why := "no other node fits it (" + obstacle.Message + ")"
	step.Action = Stay
	switch {
	case !p.Leave:
		step.Effect = pauses + " until the host is back: " + why
	case p.runElsewhere(p.workloadsOf(step.pods)):
		step.Effect = "has fewer ready pods until a node is added: " + why
	default:
		p.strand(step, why)
	}
}

// strand refuses a step after which a workload cannot run, unless the request allows that.
func (p *planner) strand(step *Step, why string) {
	if p.AllowOutage {
		step.Action = cmp.Or(step.Action, Stay)
		step.Effect = "STAYS DOWN: " + why
		step.stranded = true
		return
	}
	step.Action = ""
	step.Effect = why + ": add a node, change its requests or constraints (such as x-shoal.host), or accept that with " + AllowOutageFlag
}

// maySurge reports whether a pod is worth a successor in advance, and can run beside it.
func (s *Snapshot) maySurge(pod *corev1.Pod) bool {
	c := s.controllerOf(pod)
	mayOverlap := c.MaySurge && (!c.OnlyIfListening || composepod.MayListen(pod))
	return mayOverlap && c.NodeName == "" && len(claimsOf(pod)) == 0 && placement.Active(pod) && placement.Ready(pod) && !exits.Protected(pod)
}

// isReplaced reports whether a pod's controller creates another one without loss.
func isReplaced(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && owner.Kind != "Job" && !wouldStayExited(pod)
}

// wouldStayExited reports whether a pod runs once, and has not finished.
func wouldStayExited(pod *corev1.Pod) bool { return exits.Protected(pod) && !exits.IsFinal(pod) }

// Loss says what is lost when a move stops a pod, or returns "" if the pod's controller replaces it without loss.
func Loss(pod *corev1.Pod) string {
	switch {
	case isReplaced(pod):
		return ""
	case metav1.GetControllerOfNoCopy(pod) == nil:
		return "is deleted"
	case wouldStayExited(pod):
		return `is interrupted, and has restart: "no"`
	}
	return "is interrupted: its Job starts it again, unless that exceeds the Job's backoffLimit"
}

// Replaced returns those of the pods that get a successor when they stop.
func Replaced(pods []*corev1.Pod) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(pod *corev1.Pod) bool {
		return !isReplaced(pod) || !placement.Active(pod) || exits.IsFinal(pod)
	})
}

// chooseTarget gives a step's claims to the best node on which all of its pods would run.
func (p *planner) chooseTarget(step *Step) {
	for _, claim := range step.Claims {
		if volume := p.volumes[claim]; !localvolume.Is(volume) {
			step.Action = ""
			step.Effect = fmt.Sprintf("Shoal has not provisioned the volume of claim %s (%s): copy its files to a new claim", claim, volume.Name)
			return
		}
	}
	claims := strings.Join(step.Claims, ", ")
	targets := p.targets(step.Claims)
	if len(targets) == 0 {
		step.Action = ""
		step.Effect = "no other node can take " + claims + ": add or uncordon a node"
		if p.Successor != "" {
			step.Effect = p.Successor + " cannot take " + claims + ": it must be ready and schedulable"
		}
		return
	}
	var first *advice.Unschedulable
	fitting := slices.IndexFunc(targets, func(target string) bool {
		obstacle := p.place(step, step.Claims, target)
		first = cmp.Or(first, obstacle)
		return obstacle == nil
	})
	step.Target = targets[max(fitting, 0)]
	change := "claim " + claims + " moves to " + step.Target
	if len(step.Claims) > 1 {
		change = "claims " + claims + " move to " + step.Target
	}
	switch runaway := p.runaway(step); {
	case runaway != nil && !p.AllowOutage:
		step.Action = ""
		step.Effect = fmt.Sprintf("%s could take a shared replicated volume to another node than %s: scale it to 0 meanwhile, or accept that with %s",
			p.WorkloadOf(runaway), claims, AllowOutageFlag)
	case fitting < 0:
		p.strand(step, "no other node fits it, also if "+change+" ("+first.Message+")")
	case len(step.pods) == 0:
		step.Effect = change + "; no pod uses it"
	default:
		step.Effect = pauses + " while " + change
	}
}

func (p *planner) workloadsOf(pods []*corev1.Pod) (names []string) {
	for _, pod := range pods {
		names = append(names, p.WorkloadOf(pod))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// noteBudgets names the disruption budgets for which the evacuation would wait.
func (p *planner) noteBudgets() {
	var together [][]*corev1.Pod
	if !p.Leave {
		together = append(together, p.podsOf(Stay))
	}
	for _, step := range p.Steps {
		if step.Action == Restart || step.Action == Migrate {
			together = append(together, step.groups...)
		}
	}
	for _, pods := range together {
		if exceeded := exceededBudget(p.Budgets, pods); exceeded != "" && !p.AllowOutage {
			p.Notes = append(p.Notes, "would wait now: "+exceeded)
		}
	}
}

// add completes a step, and merges it with an equal one.
func (p *planner) add(step Step) {
	for _, pod := range step.pods {
		if loss := Loss(pod); step.Action != Stay && loss != "" {
			p.Notes = append(p.Notes, fmt.Sprintf("pod %s shares a volume with pods that move, and %s", keyOf(pod), loss))
		}
	}
	step.Workloads = p.workloadsOf(step.members())
	if !step.stranded {
		p.Before = merge(p.Before, p.ReadinessOf(step.pods)...)
	}
	if rest, found := strings.CutPrefix(step.Effect, pauses); found && p.runElsewhere(p.workloadsOf(step.pods)) {
		step.Effect = "has fewer ready pods" + rest
	}
	same := slices.IndexFunc(p.Steps, func(other Step) bool { return other.String() == step.String() })
	switch {
	case step.Action == "" && !slices.Contains(p.Refusals, step.String()):
		p.Refusals = append(p.Refusals, step.String())
	case step.Action == "":
	case same >= 0:
		p.Steps[same].pods = append(p.Steps[same].pods, step.pods...)
		p.Steps[same].groups = append(p.Steps[same].groups, step.pods)
	default:
		step.groups = [][]*corev1.Pod{step.pods}
		p.Steps = append(p.Steps, step)
	}
}

// runElsewhere reports whether each of the workloads has a ready pod on another node.
func (p *planner) runElsewhere(workloads []string) bool {
	missing := slices.Clone(workloads)
	for i := range p.Pods {
		if pod := &p.Pods[i]; pod.Spec.NodeName != p.Node && placement.Active(pod) && placement.Ready(pod) {
			name := p.controllerOf(pod).Workload
			missing = slices.DeleteFunc(missing, func(workload string) bool { return workload == name })
		}
	}
	return len(missing) == 0
}
