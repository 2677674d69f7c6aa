package pods_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/fencing"
	"shoal/runtime/engine"
	"shoal/runtime/pods/podstest"
)

const leaseDriver = "leases.example.org"

func isFenced(_ *corev1.Pod, policy fencing.Policy) bool { return policy == fencing.Fenced }

// claim returns a ReadWriteOnce claim that is bound to the volume of the same name.
func (c *cluster) claim(_ context.Context, _, name string) (*corev1.PersistentVolumeClaim, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err, fails := c.objects["claims"].(error); fails {
		return nil, err
	}
	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	return &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{VolumeName: name, AccessModes: modes}}, nil
}

// volume returns a node-local volume if the name is "local", a host path without node affinity if it is "hostpath", and otherwise
// one of the CSI driver NAME.example.org.
func (*cluster) volume(_ context.Context, name string) (*corev1.PersistentVolume, error) {
	pv := &corev1.PersistentVolume{}
	if name == "hostpath" {
		pv.Spec.HostPath = &corev1.HostPathVolumeSource{Path: "/data"}
		return pv, nil
	}
	if name != "local" {
		pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: name + ".example.org"}
		return pv, nil
	}
	here := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{nodeName}}
	terms := []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{here}}}
	pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
	return pv, nil
}

func withClaim(name string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	}
}

func inStatefulSet(p *corev1.Pod) {
	p.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", Controller: new(true)}}
}

func tolerating(p *corev1.Pod) {
	p.Spec.Tolerations = []corev1.Toleration{{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists}}
}

// expectRunning waits a minute, then compares the running pods, by UID without its prefix.
func (r *rig) expectRunning(when, want string) {
	r.t.Helper()
	after(time.Minute)
	if got := strings.ReplaceAll(strings.Join(r.engine.RunningPods(), " "), "uid-", ""); got != want {
		r.t.Errorf("%s: running %q, want %q", when, got, want)
	}
}

func (r *rig) fence() {
	r.t.Helper()
	if err := r.agent.Fence(r.t.Context(), isFenced, time.Second); err != nil {
		r.t.Fatal(err)
	}
}

func TestExemptPodsKeepRunningAndRestart(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.start(newPod("csi", withClaim("disks")), newPod("leased", withClaim("leases")), newPod("local", withClaim("local")),
			newPod("plain", inStatefulSet), newPod("tolerating", inStatefulSet, tolerating))
		r.expectRunning("at first", "csi leased local plain tolerating")
		for name, want := range map[string]bool{"csi": false, "plain": false, "leased": true, "local": true, "tolerating": true} {
			if got, _ := r.exempt.Load("uid-" + name); got != want {
				t.Errorf("the watchdog's exemption of %s is %v, want %t", name, got, want)
			}
		}
		const exempt = "leased local tolerating"
		crash := func() {
			for name := range strings.FieldsSeq(exempt) {
				r.engine.ExitPod("uid-"+name, 1)
			}
		}
		r.fence()
		r.agent.Upsert(newPod("stale", withClaim("local")))
		r.expectRunning("fenced", exempt)
		crash()
		r.expectRunning("after a crash", exempt)

		r.stop()
		r.cluster.objects["claims"], r.held = fmt.Errorf("no quorum"), isFenced
		r.start()
		crash()
		r.expectRunning("after the agent has restarted without the API", exempt)
	})
}

func TestExemptionEndsWithTheToleration(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.start(newPod("db", inStatefulSet, tolerating))
		r.expectRunning("at first", "db")
		r.agent.Upsert(newPod("db", inStatefulSet, tolerating, func(p *corev1.Pod) { p.Spec.Tolerations[0].TolerationSeconds = new(int64(5)) }))
		after(time.Second)
		if exempt, _ := r.exempt.Load("uid-db"); exempt != false {
			t.Errorf("the watchdog's exemption is %v", exempt)
		}
		r.fence()
		r.expectRunning("fenced", "")
	})
}

func TestUnreadableClaimsAreFencedUntilRead(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.cluster.objects["claims"] = fmt.Errorf("timeout")
		r.start(newPod("db", withClaim("local")))
		r.expectRunning("at first", "db")
		if exempt, _ := r.exempt.Load("uid-db"); exempt != false {
			t.Errorf("exempt without evidence: %v", exempt)
		}
		r.cluster.mu.Lock()
		delete(r.cluster.objects, "claims")
		r.cluster.mu.Unlock()
		after(time.Minute)
		r.fence()
		r.expectRunning("fenced", "db")
	})
}

func TestSuccessorWaitsForForceDeletedPod(t *testing.T) {
	for _, name := range []string{"old", "other"} { // a StatefulSet reuses the name, a Deployment only the claim
		for _, restart := range []bool{false, true} {
			bubble(t, func(t *testing.T, r *rig) {
				r.engine.Program = func(engine.ContainerSpec) podstest.Program { return podstest.Program{StopDelay: time.Hour} }
				old, next := newPod("old", withClaim("local")), newPod(name, withClaim("local"))
				next.UID = types.UID("uid-next")
				r.start(old)
				r.expectRunning("at first", "old")
				if restart { // the agent learns of the deletion only from the complete list
					r.stop()
					r.start()
					r.agent.Upsert(next)
					r.expectRunning("before the list is complete", "old")
				}
				r.agent.Set([]*corev1.Pod{next})
				for range 4000 {
					after(10 * time.Millisecond)
					if len(r.engine.RunningPods()) > 1 {
						t.Fatalf("%s, restart %t: both pods run", name, restart)
					}
				}
				r.expectRunning("in the end", "next")
				if n := r.cluster.eventCount("WaitingForPredecessor"); n != 1 {
					t.Errorf("%d events about the wait, want 1", n)
				}
			})
		}
	}
}

func TestPodsThatShareAClaimRunTogether(t *testing.T) {
	bubble(t, func(_ *testing.T, r *rig) {
		r.start(newPod("old", withClaim("local")))
		r.expectRunning("at first", "old")
		r.agent.Upsert(newPod("surge", withClaim("local")))
		r.expectRunning("during a rolling update", "old surge")
	})
}

func TestOnlyWriterIsFencedWhileItIsMarked(t *testing.T) {
	onNFS := func(p *corev1.Pod) {
		withClaim("")(p)
		p.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/db"}}
	}
	marked := func(p *corev1.Pod) { fencing.SetOnlyWriter(p, true) }
	bubble(t, func(t *testing.T, r *rig) {
		r.start(newPod("first", onNFS, marked), newPod("later", onNFS), newPod("no-more", onNFS, marked), newPod("replica", onNFS),
			newPod("tolerating", onNFS, marked, tolerating))
		r.expectRunning("at first", "first later no-more replica tolerating")
		r.agent.Upsert(newPod("later", onNFS, marked))
		r.agent.Upsert(newPod("no-more", onNFS))
		after(time.Second)
		for name, want := range map[string]bool{"first": false, "later": false, "no-more": true, "replica": true, "tolerating": true} {
			if got, _ := r.exempt.Load("uid-" + name); got != want {
				t.Errorf("the watchdog's exemption of %s is %v, want %t", name, got, want)
			}
		}
		r.fence()
		r.expectRunning("fenced", "no-more replica tolerating")
	})
}
