package controllers

import (
	"strconv"
	"strings"
)

// Flags returns the flags with which kube-controller-manager would behave like these controllers.
func Flags() map[string]string {
	return map[string]string{"terminated-pod-gc-threshold": strconv.Itoa(TerminatedPods), "controllers": strings.Join(Accounts(), ",")}
}
