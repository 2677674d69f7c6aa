package fleet

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/rollout"
)

// TestRollbackAcrossLeaderChanges: a crashing template is rolled back while the shards keep changing their leaders, and no good pod is lost.
func TestRollbackAcrossLeaderChanges(t *testing.T) {
	workload := Workload{Namespaces: 1, Deployment: 3}
	played := false
	fault := Fault{
		Name: "a crashing rollout while leaders move", machines: one,
		begin: func(f *Fleet, machines []*Machine) {
			if played {
				return
			}
			played = true
			if err := workload.failRollout(f, machines[0]); err != nil {
				t.Error(err)
			}
		},
		end: func(*Fleet, []*Machine) {},
	}
	play(t, Plan{
		Seed: 1, Peers: 3, Workload: workload, Faults: []Fault{fault}, For: time.Second, Settle: time.Minute, Users: Users{MinPerMinute: 30},
	})
	if !played {
		t.Error("the rollout was not started")
	}
}

func (w Workload) failRollout(f *Fleet, m *Machine) error {
	client, err := f.Client(m)
	if err != nil {
		return err
	}
	defer closeIdle(client)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	deployments, pods := client.AppsV1().Deployments(w.namespace(0)), client.CoreV1().Pods(w.namespace(0))
	before, err := pods.List(ctx, metav1.ListOptions{LabelSelector: "app=web"})
	if err != nil {
		return err
	}
	patch := fmt.Sprintf(`{"metadata":{"annotations":{%q:%q}},"spec":{"template":{"spec":{"containers":[{"name":"web","args":[%q]}]}}}}`,
		rollout.OnFailure, rollout.Rollback, crashArg)
	if _, err := deployments.Patch(ctx, "web", types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
		return err
	}
	for {
		f.moveLeaders()
		d, err := deployments.Get(ctx, "web", metav1.GetOptions{})
		if err == nil && rollout.Of(d).RolledBack && d.Status.Replicas == w.Deployment {
			break
		}
		if ctx.Err() != nil {
			return errors.Join(errors.New("no rollback"), err)
		}
	}
	for _, old := range before.Items {
		if pod, err := pods.Get(ctx, old.Name, metav1.GetOptions{}); err != nil || pod.DeletionTimestamp != nil || !podReady(pod) {
			return errors.Join(fmt.Errorf("the good pod %s no longer serves", old.Name), err)
		}
	}
	return nil
}
