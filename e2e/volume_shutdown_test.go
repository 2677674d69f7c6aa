package e2e

import (
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"shoal/runtime/containerd"
	"shoal/runtime/replvol/device"
)

// shutdown: the system unmounts what the peer leaves behind, when the network is down. An attached volume would block that for minutes. Of two
// volumes, one is unmounted cleanly. The other has an open file outside its pod, so the node cannot unmount it.
func (r replicating) shutdown(t *testing.T) {
	ns := r.namespace(t, "shutdown")
	peer := r.Peers[2]
	host := withSystemd(t, peer)
	must(t, peer.Stop(t.Context()))
	r.back(t, peer)
	claims := []string{"idle", "busy"}
	for _, claim := range claims {
		r.apply(t, ns, replicatedClaim(claim, "replicated", "16Mi", "")+holder(claim, "nodeSelector: {kubernetes.io/hostname: "+peer.Name+"}"))
	}
	for _, claim := range claims {
		r.volumeIs(t, ns+"/"+claim, "Healthy")
		r.in(t, ns, claim, "echo unsynced >/data/file")
	}
	prefix := device.Prefix(containerd.StateDir(peer.Dir))
	busy := device.List(prefix + r.volumeIs(t, ns+"/busy", "Healthy").Name)[0]
	mounts := must1(busy.Mounts())(t)
	staging := mounts[slices.IndexFunc(mounts, func(path string) bool { return strings.HasSuffix(path, "/globalmount") })]
	file := must1(os.Create(staging + "/open"))(t)
	defer file.Close()

	must(t, errors.Join(host.is("stopping"), peer.Stop(t.Context()), host.is("running")))
	if left := device.List(prefix); !slices.Equal(left, []device.Loop{busy}) {
		t.Errorf("the host has the devices %v, and should have only %v", left, busy)
	}
	_, err := file.WriteString("late")
	if err = errors.Join(err, file.Sync()); !errors.Is(err, syscall.EIO) && !errors.Is(err, syscall.EROFS) {
		t.Errorf("the busy volume is still attached: a write returns %v", err)
	}
	_ = file.Close() // its file system has failed

	r.back(t, peer)
	for _, claim := range claims {
		r.kubectl(t, "-n", ns, "delete", "pod", claim)
		r.apply(t, ns, holder(claim, ""))
		wants(t, r.in(t, ns, claim, "cat /data/file"), "unsynced")
	}
}
