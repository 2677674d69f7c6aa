package datashard

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/placement/turn"
)

// A node prepares a pod while its binding commits, and needs the complete, admitted pod for that.
func TestOnlyPodsThatExistAreSentWhole(t *testing.T) {
	planned := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "planned"}}
	request := turn.Request{Node: &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node"}}, Pods: []*corev1.Pod{planned}}
	for range preparedAtOnce + 1 {
		request.Pods = append(request.Pods, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "stored", ResourceVersion: "7"}})
	}
	whole := 0
	for i, reservation := range reservationsOf(request) {
		if reservation.PodUID != request.Pods[i].UID {
			t.Errorf("reservation %d is for %s", i, reservation.PodUID)
		}
		if reservation.Pod == nil {
			continue
		}
		whole++
		if reservation.PodUID == planned.UID || reservation.Pod.Spec.NodeName != "node" || request.Pods[i].Spec.NodeName != "" {
			t.Errorf("%s was sent as bound to %q, and is now bound to %q", reservation.PodUID, reservation.Pod.Spec.NodeName, request.Pods[i].Spec.NodeName)
		}
	}
	if whole != preparedAtOnce {
		t.Errorf("%d pods were sent whole, %d are prepared at once", whole, preparedAtOnce)
	}
}

// A namespace's Endpoints are deleted before its Services, so the leader tries to re-create them. The refusal is harmless.
func TestTerminatingNamespaceLogsNoWarning(t *testing.T) {
	var log strings.Builder
	l := &Leader{Config: Config{Log: slog.New(slog.NewTextHandler(&log, nil))}}
	quota := apierrors.NewForbidden(corev1.Resource("pods"), "web", errors.New("exceeded quota"))
	ending := apierrors.NewForbidden(corev1.Resource("endpoints"), "web", errors.New("it is being terminated"))
	ending.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: corev1.NamespaceTerminatingCause}}
	l.report(t.Context(), turn.Work{Failures: []turn.Failure{{Err: fmt.Errorf("admitting: %w", ending)}, {Err: quota}}})
	if said := log.String(); strings.Contains(said, "terminated") || !strings.Contains(said, "exceeded quota") {
		t.Errorf("the log has:\n%s", said)
	}
}
