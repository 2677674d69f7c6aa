package nodeclient

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/leader/datashard"
	"shoal/peer/transport/noderpc"
	"shoal/runtime/capacity"
)

func TestGuestsNameNoPodsOfOthers(t *testing.T) {
	response := noderpc.ReserveAnswer{
		Answers: []capacity.Answer{{PodUID: "another"}},
		Foreign: []capacity.Reservation{{Namespace: "kube-system", Name: "victim", Pod: &corev1.Pod{}}},
	}
	distrust(&response, []capacity.Reservation{{PodUID: "asked"}})
	if usage := datashard.UsageOf("guest", response.Foreign); len(usage.Pods) > 0 || usage.Granted.Pods != 1 ||
		response.Answers[0].PodUID != "asked" {
		t.Errorf("%+v, %+v", usage, response.Answers)
	}
}
