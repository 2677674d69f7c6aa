package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/examples"
	"shoal/sim/clients"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// Singletons are checked on the machine itself, which all hosts of a lab share. Two processes with one identity are a violation,
// regardless of the cluster's status.

const (
	// awayLimit is short, so that some outages of a peer exceed it and some do not.
	awayLimit = "5s"
	// singles is the StatefulSet, and singleEnv the variable with a container's identity.
	singles, singleEnv = "single", "SHOAL_SINGLE"
	// lookEvery is less than a container takes to start.
	lookEvery = 50 * time.Millisecond
)

// beginSingles starts a StatefulSet with a pod for each peer.
func beginSingles(ctx context.Context, l *lab.Lab, peers int) error {
	_, failed := l.Peers[0].Command(ctx, "set", "restart-grace-period", awayLimit)
	_, err := l.LoadWebImage(ctx)
	if err := errors.Join(failed, err); err != nil {
		return err
	}
	client, err := l.Client()
	if err != nil {
		return err
	}
	labels, replicas := map[string]string{"app": singles}, int32(peers)
	_, err = client.AppsV1().StatefulSets(metav1.NamespaceDefault).Create(ctx, &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: singles},
		Spec: appsv1.StatefulSetSpec{
			Replicas: &replicas, ServiceName: singles, PodManagementPolicy: appsv1.ParallelPodManagement,
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{
				Name: "web", Image: examples.WebImage, Env: []corev1.EnvVar{{Name: singleEnv, ValueFrom: &corev1.EnvVarSource{
					FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.name"},
				}}},
			}}}},
		},
	}, metav1.CreateOptions{})
	return err
}

// watchSingles records a violation for each identity that runs twice, until ctx is done. It returns how many identities it has
// seen.
func (n *nemesis) watchSingles(ctx context.Context) (seen int) {
	known, accused := map[string]bool{}, map[string]bool{}
	for ctx.Err() == nil {
		for identity, processes := range identities(n.hosts) {
			known[identity] = true
			if len(processes) < 2 || accused[fmt.Sprint(processes)] {
				continue
			}
			accused[fmt.Sprint(processes)] = true
			n.hosts[0].accuse("identity", fmt.Sprintf("%s runs twice: %s", identity, strings.Join(processes, ", ")))
		}
		clients.Sleep(ctx, lookEvery)
	}
	return len(known)
}

// identities returns the running processes of each identity on these hosts. Frozen processes are left out.
func identities(hosts []*host) map[string][]string {
	found := map[string][]string{}
	files, _ := filepath.Glob("/proc/[0-9]*/comm") // the pattern is valid
	for _, file := range files {
		if name, err := os.ReadFile(file); err != nil || string(name) != "web\n" {
			continue
		}
		process := filepath.Dir(file)
		environment, _ := os.ReadFile(filepath.Join(process, "environ")) // empty if the process has exited
		cgroup, _ := os.ReadFile(filepath.Join(process, "cgroup"))
		at := slices.IndexFunc(hosts, func(h *host) bool { return bytes.Contains(cgroup, []byte(h.peer.Cgroup+"/")) })
		pid, _ := strconv.Atoi(filepath.Base(process)) // the pattern has digits there
		if at < 0 || hosts[at].paused.Load() > 0 || !faults.Runs(pid) {
			continue
		}
		for variable := range bytes.SplitSeq(environment, []byte{0}) {
			if identity, ok := bytes.CutPrefix(variable, []byte(singleEnv+"=")); ok {
				found[string(identity)] = append(found[string(identity)], "process "+filepath.Base(process)+" on "+hosts[at].peer.Name)
			}
		}
	}
	return found
}
