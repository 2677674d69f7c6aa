package alerts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/placement/replvol"
)

// Condition is one problem of the cluster. `peer status`, the web UI, the metrics and notifications all show the same list of them.
type Condition struct {
	Alert    string `json:"alert"`
	Severity string `json:"severity"`
	// Subject distinguishes conditions of one alert. Namespace is the subject's. Host is set if only that peer can report the condition.
	Subject   string `json:"subject,omitempty"`
	Namespace string `json:"namespace,omitempty"`
	Host      string `json:"host,omitempty"`
	// Summary is a headline without a full stop. Detail and Step, the suggested fix, are sentences.
	Summary string `json:"summary"`
	Detail  string `json:"detail,omitempty"`
	Step    string `json:"step"`
	// Reason is a CamelCase word, Kubernetes' own where there is one: CrashLoopBackOff.
	Reason string `json:"reason,omitempty"`
	// About is the affected object. Fix is the object to change or to create.
	About Object `json:"about,omitzero"`
	Fix   Object `json:"fix,omitzero"`
	// CausedBy is the Key of the root cause, if this condition is an effect.
	CausedBy string `json:"causedBy,omitempty"`
	// Since is when the condition began; zero if that is unknown.
	Since         time.Time `json:"since,omitzero"`
	SilencedUntil time.Time `json:"silencedUntil,omitzero"`
	// Transient marks a state that healthy objects go through too. It is not shown and does not fire, but it keeps a firing alert open.
	Transient bool `json:"-"`
}

// Object names an API object.
type Object struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
}

// Key identifies a condition for as long as it lasts.
func (c Condition) Key() string { return c.Alert + "/" + c.Namespace + "/" + c.Subject }

// New starts a condition about an object. Its subject is "kind/name".
func New(alert string, about Object) Condition {
	return Condition{
		Alert: alert, Severity: kinds[alert].severity, Step: kinds[alert].step, About: about,
		Namespace: about.Namespace, Subject: strings.ToLower(about.Kind) + "/" + about.Name,
	}
}

// Unreachable is the condition of a peer that is down or cut off.
func Unreachable(peer string) Condition {
	c := New(PeerLost, Object{Kind: "Node", Name: peer})
	c.Subject, c.Reason, c.Fix = peer, "NodeUnreachable", c.About
	c.Summary, c.Step = "Node "+peer+" is unreachable", "Start the node. If it will not come back: peer delete node "+peer
	return c
}

// peerLost is Unreachable, but does not offer to delete the Node of a host that is known to be alive.
func peerLost(peer string, hostAlive bool) Condition {
	c := Unreachable(peer)
	if hostAlive {
		c.Step = "Its host is alive and may run its pods, but its peer is down. Start the peer there: sudo systemctl start peer"
	}
	return c
}

// OfPeer turns a line of `peer status` that has no alert of its own into a condition. host is empty for a problem of the whole cluster.
func OfPeer(host, topic, line string) Condition {
	c := Condition{Alert: PeerProblem, Severity: kinds[PeerProblem].severity, Step: kinds[PeerProblem].step, Subject: topic, Summary: line}
	if host != "" {
		c.Host, c.Subject, c.Summary = host, host+"/"+topic, host+": "+line
	}
	return c
}

// The alert names. Rules has each of them, with the same severity and delay.
const (
	LastMajority    = "ShoalShardOnLastMajority"
	NoMajority      = "ShoalShardWithoutMajority"
	PeerLost        = "ShoalPeerLost"
	DiskFills       = "ShoalDiskFullByTomorrow"
	DiskFull        = "ShoalDiskNearlyFull"
	DiskSlow        = "ShoalDiskSlow"
	NodeFlapping    = "ShoalNodeFlapping"
	BackupFailed    = "ShoalBackupFailed"
	BackupLate      = "ShoalBackupLate"
	BackupUnchecked = "ShoalBackupLocationUnavailable"
	OwnEnds         = "ShoalCertificateEnds"
	SiteEnds        = "ShoalSiteCertificateEnds"
	ClockOff        = "ShoalClockOff"
	Folder          = "ShoalFolderProblem"
	CrashLoop       = "ShoalCrashLoop"
	Undelivered     = "ShoalAlertsUndelivered"
	PeerProblem     = "ShoalPeerProblem"

	NodeUnhealthy       = "ShoalNodeUnhealthy"
	WorkloadUnavailable = "ShoalWorkloadUnavailable"
	WorkloadDegraded    = "ShoalWorkloadDegraded"
	RolloutFailed       = "ShoalRolloutFailed"
	ReleaseFailed       = "ShoalReleaseFailed"
	JobFailed           = "ShoalJobFailed"
	ServiceUnavailable  = "ShoalServiceUnavailable"
	RouteBroken         = "ShoalRouteBroken"
	VolumeResizeFailed  = "ShoalVolumeResizeFailed"
	ClaimUnbound        = "ShoalClaimUnbound"
	ObjectStuck         = "ShoalObjectStuck"
	DNSRecordStale      = "ShoalDNSRecordStale"
	DNSUpdateFailed     = "ShoalDNSUpdateFailed"
	// Notice is listed but never sent, and has no rule.
	Notice = "ShoalNotice"

	VolumeDegraded    = "ShoalVolumeDegraded"
	VolumeUnavailable = "ShoalVolumeUnavailable"
	VolumeDamaged     = "ShoalVolumeDamaged"
	VolumeNotBackedUp = "ShoalVolumeBackupFailed"
)

// Severities.
const (
	Info     = "info"
	Warning  = "warning"
	Critical = "critical"
)

// kind is what the conditions of one alert share. A notification is sent once a condition has lasted for the timeout.
type kind struct {
	severity string
	timeout  time.Duration
	step     string
}

const makeRoom = "Free disk space or use a larger disk, before pushes are refused and pods are evicted. See what uses it: peer df"

var kinds = map[string]kind{
	LastMajority:    {Warning, 5 * time.Minute, "Start the missing peer, or add a node."},
	NoMajority:      {Critical, time.Minute, "Start the missing peers. If they cannot come back: peer recover"},
	PeerLost:        {Warning, 5 * time.Minute, "Start the node. If it will not come back, delete its Node object."},
	DiskFills:       {Warning, time.Hour, makeRoom},
	DiskFull:        {Critical, 5 * time.Minute, makeRoom},
	DiskSlow:        {Warning, 5 * time.Minute, "Give the data directory a faster disk, or move the pods that saturate it."},
	NodeFlapping:    {Warning, 5 * time.Minute, "Check the node's network and load. If it pauses for snapshots, see: peer set evict-after"},
	BackupFailed:    {Warning, 15 * time.Minute, "The backup is retried automatically. peer status shows the error."},
	BackupLate:      {Critical, 0, "Create one now: peer backup create"},
	BackupUnchecked: {Warning, 0, "Check that the backup storage is mounted or reachable. peer status shows the error."},
	OwnEnds:         {Critical, time.Hour, "Look for an error in that peer's log. For the CA: peer rotate ca"},
	SiteEnds:        {Critical, time.Hour, "Replace the certificate. If it is issued by ACME, see the events of its Ingress or Gateway."},
	ClockOff:        {Warning, 5 * time.Minute, "Set up NTP on that node."},
	Folder:          {Warning, 15 * time.Minute, "Run peer status on that node to see the files."},
	CrashLoop:       {Warning, 5 * time.Minute, "Run peer why on the pod."},
	Undelivered:     {Warning, 5 * time.Minute, "Repair the receiver, or set another one with peer set."},
	PeerProblem:     {Warning, 15 * time.Minute, "peer status shows the details."},

	NodeUnhealthy:       {Warning, 5 * time.Minute, ""},
	WorkloadUnavailable: {Critical, time.Minute, ""},
	WorkloadDegraded:    {Warning, 15 * time.Minute, ""},
	RolloutFailed:       {Warning, 0, ""},
	ReleaseFailed:       {Warning, 0, ""},
	JobFailed:           {Warning, 0, ""},
	ServiceUnavailable:  {Warning, time.Minute, ""},
	RouteBroken:         {Critical, time.Minute, ""},
	VolumeResizeFailed:  {Warning, 5 * time.Minute, ""},
	ClaimUnbound:        {Warning, 5 * time.Minute, ""},
	ObjectStuck:         {Warning, 15 * time.Minute, ""},
	DNSRecordStale:      {Warning, 5 * time.Minute, ""},
	DNSUpdateFailed:     {Warning, 5 * time.Minute, ""},
	Notice:              {Info, 0, ""},

	VolumeDegraded:     {Warning, 15 * time.Minute, "Start the missing node, or add a node with free disk space."},
	VolumeUnavailable:  {Critical, time.Minute, "Start the missing nodes. If they are lost: peer volume accept, or peer backup restore-volume"},
	VolumeDamaged:      {Critical, 0, "Free space on a full disk, or repair one that does not respond. For damaged blocks: peer volume scrub"},
	VolumeNotBackedUp:  {Warning, 15 * time.Minute, "The backup is retried automatically. `peer backup list` shows the error."},
	VolumeBackupBroken: {Critical, 0, "Run `peer backup create`: the volume gets a full backup."},
	VolumeBackupLate:   {Warning, 0, "Check that the volume is available and the backup location is fast enough."},
	VolumeNearlyFull:   {Warning, 5 * time.Minute, "Delete files, or raise the claim's storage request."},
	VolumePassphrase:   {Critical, 0, "Put the old passphrase back into the Secret, as passphrase or previous-passphrase."},
}

// Judge finds the conditions in the metrics of one peer. Package diagnose adds those of API objects.
func Judge(f Metrics, now time.Time) []Condition {
	var all []Condition
	add := func(c Condition, format string, values ...any) {
		c.Severity, c.Step, c.Summary = kinds[c.Alert].severity, kinds[c.Alert].step, fmt.Sprintf(format, values...)
		all = append(all, c)
	}
	own := func(alert string) Condition { return Condition{Alert: alert, Subject: f.Host, Host: f.Host} }
	for _, shard := range f.Shards {
		switch id, spare := fmt.Sprint(shard.ID), shard.spare(); {
		case spare < 0:
			add(Condition{Alert: NoMajority, Subject: id}, "Shard %s "+shardStates[NoMajority].one, id)
		case spare == 0 && shard.Voters > 1:
			add(Condition{Alert: LastMajority, Subject: id}, "Shard %s "+shardStates[LastMajority].one, id)
		}
	}
	for name, alive := range f.Peers {
		if !alive {
			all = append(all, peerLost(name, f.Vouched[name]))
		}
	}
	switch free := float64(f.DiskFree) / float64(cmp.Or(f.DiskBasis, f.DiskSize)); {
	case free < 0.05 || f.DiskFree < f.DiskAlert:
		add(own(DiskFull), "The disk of %s has %.1f %% free", f.Host, 100*float64(f.DiskFree)/float64(f.DiskSize))
	case free < 0.4 && f.DiskFills*(24*time.Hour).Seconds() > float64(f.DiskFree):
		add(own(DiskFills), "The disk of %s will be full in %.0f hours at this rate", f.Host, float64(f.DiskFree)/f.DiskFills/3600)
	}
	all = append(all, f.backupConditions(now)...)
	all = append(all, f.certificateConditions(now)...)
	for _, site := range f.Sites {
		if now.After(site.Notice()) {
			add(Condition{Alert: SiteEnds, Namespace: site.Namespace, Subject: site.Secret},
				"The certificate in the Secret %s/%s expires on %s", site.Namespace, site.Secret, site.Ends.UTC().Format(time.DateOnly))
		}
	}
	if f.ClockAhead != nil && f.ClockAhead.Abs() > time.Second {
		add(own(ClockOff), "The clock of %s is off by %s", f.Host, f.ClockAhead.Abs().Round(100*time.Millisecond))
	}
	if f.Folders > 0 {
		add(own(Folder), "%s cannot apply files in its auto-deploy directories", f.Host)
	}
	for _, pod := range f.Pods {
		if crashed, end := Crashing(pod, now); crashed != nil {
			all = append(all, crashLoop(f.Host, pod, Ending(pod, crashed.Name, end)))
		}
	}
	for _, v := range f.Volumes {
		for alert, summary := range v.problems(now) {
			add(Condition{Alert: alert, Namespace: v.Namespace, Subject: v.Claim}, "Volume %s/%s%s", v.Namespace, v.Claim, summary)
			if alert == VolumeDegraded && replvol.OnlyLags(v.Message) {
				all[len(all)-1].Step = "The replica catches up automatically. If it keeps falling behind, check the disk and the network of its node."
			}
		}
	}
	if f.Undelivered != "" {
		add(own(Undelivered), "Alerts are not delivered: %s", f.Undelivered)
	}
	for topic, line := range f.Problems {
		all = append(all, OfPeer(f.Host, topic, line))
	}
	return Merge(all, judgeStalls(f))
}

func crashLoop(host string, pod *corev1.Pod, ending string) Condition {
	c := New(CrashLoop, Object{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name})
	c.Subject, c.Host, c.Reason = pod.Name, host, "CrashLoopBackOff"
	c.Summary = fmt.Sprintf("Pod %s/%s crashes: %s", pod.Namespace, pod.Name, ending)
	c.Step = fmt.Sprintf("Run: peer why -n %s pod/%s", pod.Namespace, pod.Name)
	return c
}

// calmAfter is how long a container must run after repeated exits before it no longer counts as crashing.
const calmAfter = 2 * time.Minute

// Crashing finds a container of a pod that is in a crash loop, and its last termination.
func Crashing(pod *corev1.Pod, now time.Time) (*corev1.ContainerStatus, *corev1.ContainerStateTerminated) {
	if pod.DeletionTimestamp != nil || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
		return nil, nil
	}
	for which, statuses := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range statuses {
			s := &statuses[i]
			end := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated)
			done := s.State.Terminated != nil && end.ExitCode == 0 && (which == 0 || pod.Spec.RestartPolicy != corev1.RestartPolicyAlways) ||
				annotations.Exited(pod, s)
			waits := s.State.Waiting != nil && s.State.Waiting.Reason == "CrashLoopBackOff"
			if end != nil && !done && (waits || s.RestartCount >= 2 && (s.State.Running == nil || now.Sub(end.FinishedAt.Time) < calmAfter)) {
				return s, end
			}
		}
	}
	return nil, nil
}

// Ending describes a termination in a few words.
func Ending(pod *corev1.Pod, container string, end *corev1.ContainerStateTerminated) string {
	switch end.Reason {
	case "OOMKilled":
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			if limit, has := c.Resources.Limits[corev1.ResourceMemory]; has && c.Name == container {
				return "OOMKilled at its memory limit of " + limit.String()
			}
		}
		return "OOMKilled"
	case "StartError", "ContainerCannotRun":
		return "its command cannot be started"
	}
	return fmt.Sprintf("exit code %d", end.ExitCode)
}
