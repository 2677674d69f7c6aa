package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// TestReplicatedVolumes does with them what users and operators do, in a cluster that begins with one host.
func TestReplicatedVolumes(t *testing.T) {
	t.Parallel()
	r := replicating{openCluster(t, 1)}
	r.says(t, "set", "keep-deleted", "off") // the steps check that deleted volumes leave nothing behind
	r.takeSteps(t, []step{
		{"one host has one copy, and a second gets the other", r.oneHost},
		{"what cannot be is said", r.refusals},
		{"sizes hold, and space is given back", r.sizes},
		{"a host that shuts down keeps no volume attached", r.shutdown},
		{"volumes grow", r.growth},
		{"a clone has the moment at which it was asked for", r.clones},
		{"a snapshot outlives its volume", r.snapshots},
		{"copies of an encrypted volume are unreadable", r.encryption},
		{"damage is repaired, or reported", r.rot},
		{"copies come to where a pod has to run", r.summons},
		{"backups hold what has changed", r.backups},
		{"a lost replica is rebuilt, and an old one accepted", r.losses},
		{"records from a backup win against no newer copy", r.restored},
		{"a host that leaves hands its copies over", r.leaving},
	})
}

type replicating struct{ *cluster }

// The first volume stays for all steps, in this namespace.
const shelf = "shelf"

func (r replicating) join(t *testing.T, peer *lab.Peer) {
	t.Helper()
	must(t, peer.Boot(t.Context(), r.Peers[0].Address, "--token", strings.TrimSpace(r.says(t, "token", "create", "--quiet"))))
	_, err := peer.Command(t.Context(), "image", "import", tools.image)
	must(t, err)
}

func (r replicating) oneHost(t *testing.T) {
	wants(t, r.says(t, "volume"), "No volumes found")
	r.kubectl(t, "create", "namespace", shelf)
	r.apply(t, shelf, replicatedClaim("first", "replicated", "64Mi", "")+holder("first", "securityContext: {runAsUser: 7, fsGroup: 8}"))
	r.in(t, shelf, "first", "echo precious >/data/file; sync")
	r.volumeIs(t, shelf+"/first", "Degraded", "1 of 2 replicas in sync, on peer-1; no other host accepts replicas")
	r.eventSays(t, shelf, "first", "VolumeDegraded", "1 of 2")
	wants(t, r.kubectl(t, "-n", shelf, "describe", "pvc", "first"), "Replicated", "1 of 2 replicas")
	if _, err := r.Peers[0].Command(t.Context(), "uninstall", "--yes"); err == nil || !strings.Contains(err.Error(), "the last in-sync replica") {
		t.Errorf("uninstalling beside the last copy: %v", err)
	}
	for range 2 {
		peer, err := r.AddPeer()
		must(t, err)
		r.join(t, peer)
		r.volumeIs(t, shelf+"/first", "Healthy", "2 of 2 replicas in sync, on peer-1, peer-2")
	}
	wants(t, r.says(t, "volume", "list"), "shelf/first", "64 MiB", "Healthy", "2/2", "peer-1,peer-2")
	wants(t, r.kubectl(t, "get", "csidrivers,storageclasses"), "replicated.shoal.io", "local (default)")
	awaitShards(t, r.Peers[0], 3, 0)
}

func (r replicating) refusals(t *testing.T) {
	ns, secret := r.namespace(t, "refused"), "csi.storage.k8s.io/node-stage-secret"
	manifests := replicatedClass("now", "") + replicatedClass("nine", `parameters: {copies: "9"}`) +
		replicatedClass("ntfs", "parameters: {csi.storage.k8s.io/fstype: ntfs}") + replicatedClass("typo", `parameters: {replicas: "2"}`) +
		replicatedClass("locked", fmt.Sprintf("parameters: {%[1]s-name: missing, %[1]s-namespace: %[2]s}", secret, ns)) +
		strings.Replace(replicatedClaim("many", "now", "8Mi", ""), "ReadWriteOnce", "ReadWriteMany", 1) +
		replicatedClaim("tiny", "now", "100Ki", "") + replicatedClaim("huge", "now", "7Ti", "") + replicatedClaim("beyond", "now", "1Ei", "") +
		replicatedClaim("orphan", "now", "8Mi", "dataSource: {kind: PersistentVolumeClaim, name: nobody}") +
		replicatedClaim("waits", "replicated", "7Ti", "") + holder("waits", "")
	for _, class := range []string{"nine", "ntfs", "typo", "locked"} {
		manifests += replicatedClaim(class, class, "8Mi", "")
	}
	r.apply(t, ns, manifests)
	for claim, why := range map[string]string{
		"many": "not ReadWriteMany", "tiny": "1Mi at least", "huge": "no host has 7 TiB free", "beyond": "8Ti at most",
		"orphan": `"nobody" not found`,
		"nine":   "is 1, 2 or 3", "ntfs": "ext4 or xfs", "typo": "replicas is not known", "locked": `secrets "missing" not found`,
	} {
		r.eventSays(t, ns, claim, "ProvisioningFailed", why)
	}
	r.eventSays(t, ns, "waits", "FailedScheduling", "did not have enough free storage")
	r.refused(t, "", []string{"field can not be less than"}, "-n", shelf, "patch", "pvc", "first", "-p", `{"spec":{"resources":{"requests":{"storage":"8Mi"}}}}`)
	if all, err := r.volumes(t.Context()); len(all) != 1 {
		t.Errorf("something is half-made: %+v, %v", all, err)
	}
}

func (r replicating) sizes(t *testing.T) {
	ns := r.namespace(t, "sizes")
	r.apply(t, ns, replicatedClaim("small", "replicated", "96Mi", "")+holder("small", ""))
	wants(t, r.in(t, ns, "small", "dd if=/dev/urandom of=/data/file bs=1M count=200 2>&1 || true; sync"), "No space left on device")
	v := r.volumeIs(t, ns+"/small", "Healthy")
	takes := func(what string, is func(int64) bool) {
		t.Helper()
		polling.Until(t, often, soon, "each copy takes "+what, func(context.Context) error {
			for _, host := range r.hostsOf(t, v) {
				if n, err := taken(host, v.Name); err != nil || !is(n) {
					return errors.Join(fmt.Errorf("%d MiB on %s", n, host.Name), err)
				}
			}
			return nil
		})
	}
	takes("most of its size", func(n int64) bool { return n > 70 && n <= 96 })
	r.in(t, ns, "small", "rm /data/file; sync")
	takes("little", func(n int64) bool { return n < 24 })
}

func (r replicating) growth(t *testing.T) {
	ns := r.namespace(t, "growth")
	r.apply(t, ns, replicatedClass("xfs", "parameters: {csi.storage.k8s.io/fstype: XFS}, volumeBindingMode: WaitForFirstConsumer")+
		replicatedClaim("xfs", "xfs", "300Mi", "")+replicatedClaim("ext4", "replicated", "32Mi", "")+
		replicatedClaim("raw", "replicated", "8Mi", "volumeMode: Block")+holder("ext4", ""))
	r.in(t, ns, "ext4", "echo kept >/data/file")
	r.kubectl(t, "-n", ns, "delete", "pod", "ext4")
	r.apply(t, ns, holder("xfs", "")+rawHolder("raw", ""))
	r.in(t, ns, "xfs", "echo kept >/data/file")
	r.in(t, ns, "raw", "echo kept >/data; sync /data")
	for claim, size := range map[string]string{"xfs": "400Mi", "ext4": "64Mi", "raw": "16Mi"} {
		r.kubectl(t, "-n", ns, "patch", "pvc", claim, "-p", `{"spec":{"resources":{"requests":{"storage":"`+size+`"}}}}`)
	}
	r.kubectl(t, "-n", ns, "wait", "pvc", "ext4", "--for=condition=FileSystemResizePending", "--timeout=60s")
	r.apply(t, ns, holder("ext4", ""))
	for claim, size := range map[string]string{"xfs": "400Mi", "ext4": "64Mi", "raw": "16Mi"} {
		r.kubectl(t, "-n", ns, "wait", "pvc", claim, "--for=jsonpath={.status.capacity.storage}="+size, "--timeout=120s")
	}
	r.in(t, ns, "xfs", "grep -q kept /data/file; fallocate -l 290M /data/large")
	r.in(t, ns, "ext4", "grep -q kept /data/file; fallocate -l 40M /data/large")
	wants(t, r.in(t, ns, "raw", "head -c 4 /data; echo far | dd of=/data bs=1M seek=15 conv=fsync; blockdev --getsize64 /data"), "kept", "16777216")
	r.kubectl(t, "-n", ns, "patch", "pvc", "raw", "-p", `{"spec":{"resources":{"requests":{"storage":"7Ti"}}}}`)
	r.eventSays(t, ns, "raw", "VolumeResizeFailed", "free, and the volume needs")
	r.kubectl(t, "-n", ns, "delete", "pod", "raw")
	r.unused(t, ns+"/raw")
}

func (r replicating) clones(t *testing.T) {
	r.in(t, shelf, "first", "echo unsynced >/data/moment")
	r.apply(t, shelf, replicatedClaim("clone", "now", "96Mi", "dataSource: {kind: PersistentVolumeClaim, name: first}"))
	r.volumeIs(t, shelf+"/clone", "Healthy")
	r.in(t, shelf, "first", "echo later >/data/moment; sync")
	r.apply(t, shelf, holder("clone", ""))
	wants(t, r.in(t, shelf, "clone", "cat /data/file /data/moment; fallocate -l 64M /data/large"), "precious\nunsynced")
	r.kubectl(t, "-n", shelf, "delete", "pod/clone", "pvc/clone")
}

// The test does what upstream's snapshot-controller does; `just conformance` has the real one.
func (r replicating) snapshots(t *testing.T) {
	ns := r.namespace(t, "snapshots")
	for kind, scope := range map[string]string{"VolumeSnapshot": "Namespaced", "VolumeSnapshotContent": "Cluster"} {
		r.apply(t, ns, fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: %[2]ss.snapshot.storage.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}},
  spec: {group: snapshot.storage.k8s.io, scope: %[3]s, names: {kind: %[1]s, plural: %[2]ss}, versions: [{name: v1, served: true, storage: true,
    subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`,
			kind, strings.ToLower(kind), scope))
	}
	r.apply(t, ns, replicatedClaim("source", "replicated", "16Mi", "")+holder("source", ""))
	r.in(t, ns, "source", "echo then >/data/file")
	r.kubectl(t, "-n", ns, "annotate", "pvc", "source", "compose.shoal.io/source=volume source")
	r.apply(t, ns, "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: then}}")
	r.apply(t, ns, fmt.Sprintf(`{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshotContent, metadata: {name: then,
  annotations: {snapshot.storage.kubernetes.io/volumesnapshot-being-deleted: "yes"},
  finalizers: [snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection]},
  spec: {driver: replicated.shoal.io, deletionPolicy: Delete, source: {volumeHandle: %s}, volumeSnapshotRef: {namespace: %s, name: then, uid: %q}}}`,
		r.volumeIs(t, ns+"/source", "Healthy").Name, ns, r.kubectl(t, "-n", ns, "get", "volumesnapshot", "then", "-o", "jsonpath={.metadata.uid}")))
	r.kubectl(t, "wait", "volumesnapshotcontent", "then", "--for=jsonpath={.status.readyToUse}=true", "--timeout=60s")
	r.kubectl(t, "-n", ns, "delete", "pod/source", "pvc/source")

	const from = "dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: then}"
	r.apply(t, shelf, "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: then}}"+replicatedClaim("thief", "now", "16Mi", from))
	for _, namespace := range []string{ns, shelf} {
		r.kubectl(t, "-n", namespace, "patch", "volumesnapshot", "then", "--subresource=status", "--type=merge", "-p",
			`{"status":{"readyToUse":true,"boundVolumeSnapshotContentName":"then"}}`)
	}
	r.eventSays(t, shelf, "thief", "ProvisioningFailed", "belongs to another snapshot")
	r.kubectl(t, "-n", shelf, "delete", "pvc", "thief")
	r.apply(t, ns, replicatedClaim("again", "replicated", "16Mi", from)+holder("again", ""))
	wants(t, r.in(t, ns, "again", "cat /data/file"), "then")
	wants(t, r.kubectl(t, "-n", ns, "get", "pvc", "again", "-o", "jsonpath={.metadata.annotations}"), `"compose.shoal.io/source":"volume again"`)
	r.volumeIs(t, ns+"/then", "Healthy", "2 of 2")
	r.kubectl(t, "delete", "volumesnapshotcontent", "then")
}

func (r replicating) encryption(t *testing.T) {
	ns := r.namespace(t, "sealed")
	r.kubectl(t, "-n", ns, "create", "secret", "generic", "vault", "--from-literal=passphrase=open sesame")
	r.apply(t, ns, replicatedClass("sealed", `parameters: {csi.storage.k8s.io/node-stage-secret-name: "${pvc.name}",
  csi.storage.k8s.io/node-stage-secret-namespace: "${pvc.namespace}"}`)+replicatedClaim("vault", "sealed", "16Mi", "")+holder("vault", ""))
	r.in(t, ns, "vault", "echo the-crown-jewels >/data/file")
	r.kubectl(t, "-n", ns, "delete", "pod", "vault")
	if _, image := r.unused(t, ns+"/vault"); strings.Contains(read(t, image), "crown-jewels") || strings.Contains(read(t, image), "lost+found") {
		t.Error("a copy can be read")
	}
	r.kubectl(t, "-n", ns, "patch", "secret", "vault", "-p", `{"stringData":{"passphrase":"open barley"}}`)
	r.apply(t, ns, holder("vault", ""))
	r.eventSays(t, ns, "vault", "FailedMount", "the passphrase is not the one")
	r.kubectl(t, "-n", ns, "patch", "secret", "vault", "-p", `{"stringData":{"passphrase":"open sesame\r\n"}}`)
	wants(t, r.in(t, ns, "vault", "cat /data/file"), "the-crown-jewels")
}

func (r replicating) rot(t *testing.T) {
	ns := r.namespace(t, "rot")
	r.apply(t, ns, replicatedClaim("raw", "replicated", "8Mi", "volumeMode: Block")+rawHolder("raw", ""))
	const sum = "dd if=/data bs=1M count=4 iflag=direct 2>/dev/null | md5sum"
	before := r.in(t, ns, "raw", "dd if=/dev/urandom of=/data bs=1M count=8 conv=fsync 2>/dev/null; "+sum)
	v := r.volumeIs(t, ns+"/raw", "Healthy")
	hosts := r.hostsOf(t, v)
	must(t, errors.Join(faults.Rot(hosts[0], v.Name, 1<<20+5), faults.Rot(hosts[1], v.Name, 2<<20+6)))
	if after := r.in(t, ns, "raw", sum); after != before {
		t.Errorf("it reads %s, and has written %s", after, before)
	}
	wants(t, r.says(t, "volume", "scrub", ns+"/raw"), hosts[1].Name+": 1 damaged blocks repaired, 0 lost")
	must(t, errors.Join(faults.Rot(hosts[0], v.Name, 6<<20+1), faults.Rot(hosts[1], v.Name, 6<<20+2)))
	wants(t, r.in(t, ns, "raw", "dd if=/data of=/dev/null bs=4k skip=1536 count=1 iflag=direct 2>&1 || true"), "Input/output error")
	r.in(t, ns, "raw", "dd if=/data of=/dev/null bs=4k skip=1537 count=255 iflag=direct")
	r.eventSays(t, ns, "raw", "VolumeDamaged", "damaged blocks that no other replica has intact")
	r.in(t, ns, "raw", "dd if=/dev/urandom of=/data bs=4k seek=1536 count=1 oflag=direct conv=fsync")
	wants(t, r.says(t, "volume", "scrub", v.Name), hosts[0].Name+": 0 damaged blocks repaired, 0 lost")
	r.kubectl(t, "-n", ns, "delete", "pod", "raw")
	r.unused(t, ns+"/raw")
}

func (r replicating) summons(t *testing.T) {
	r.kubectl(t, "-n", shelf, "delete", "pod", "first")
	r.apply(t, shelf, holder("first", "nodeSelector: {kubernetes.io/hostname: peer-3}"))
	wants(t, r.in(t, shelf, "first", "cat /data/file"), "precious")
	r.apply(t, shelf, `{apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: three}, driverName: replicated.shoal.io,
  parameters: {copies: "3"}}`)
	r.volumeIs(t, shelf+"/first", "Healthy", "2 of 2", "peer-3")
	r.kubectl(t, "-n", shelf, "patch", "pvc", "first", "-p", `{"spec":{"volumeAttributesClassName":"three"}}`)
	r.volumeIs(t, shelf+"/first", "Healthy", "3 of 3")
	r.kubectl(t, "-n", shelf, "wait", "pvc", "first", "--for=jsonpath={.status.currentVolumeAttributesClassName}=three")

	second := strings.Replace(holder("first", "nodeName: peer-1"), "metadata: {name: first}", "metadata: {name: second}", 1)
	r.apply(t, shelf, second)
	r.eventSays(t, shelf, "second", "FailedMount", "Multi-Attach error", "peer-3")
	r.kubectl(t, "-n", shelf, "delete", "pod", "first")
	wants(t, r.in(t, shelf, "second", "cat /data/file"), "precious")
	r.kubectl(t, "-n", shelf, "delete", "pod", "second")
}

func (r replicating) backups(t *testing.T) {
	place, key := filepath.Join(r.Dir, "backups"), filepath.Join(r.Dir, "key")
	must(t, os.Mkdir(place, 0o700))
	r.says(t, "set", "backup-key", strings.TrimSpace(r.says(t, "backup", "key", key)))
	r.apply(t, shelf, holder("first", ""))
	r.in(t, shelf, "first", "head -c 30000000 /dev/urandom >/data/large; md5sum /data/large >/data/sum")
	r.kubectl(t, "-n", shelf, "delete", "pod", "first")
	v, _ := r.unused(t, shelf+"/first")
	await := func(kind string) (size int64) {
		t.Helper()
		polling.Until(t, often, soon, "there is a backup that is "+kind, func(context.Context) error {
			files, _ := filepath.Glob(filepath.Join(place, "volume-"+v.Name+"-*."+kind))
			if now := r.volumeIs(t, shelf+"/first", "Healthy"); len(files) == 0 || !now.BackedUp.After(v.BackedUp) {
				return fmt.Errorf("%v, %+v", files, now)
			}
			info, err := os.Stat(files[len(files)-1])
			v = r.volumeIs(t, shelf+"/first", "Healthy")
			if err == nil {
				size = info.Size()
			}
			return err
		})
		return size
	}
	r.says(t, "set", "backup-to", place)
	r.says(t, "backup", "create")
	whole := await("whole")
	r.apply(t, shelf, holder("first", ""))
	r.in(t, shelf, "first", "echo second >/data/moment")
	r.says(t, "backup", "create")
	if changes := await("changes"); whole < 30e6 || changes > whole/4 {
		t.Errorf("the whole has %d bytes, its changes %d", whole, changes)
	}
	r.in(t, shelf, "first", "rm /data/large /data/moment; sync")
	restore := []string{"backup", "restore-volume", shelf + "/first", place, "--key-file", key}
	wants(t, r.says(t, restore...), ".changes", "Nothing was changed")
	if _, err := r.Peers[0].Command(t.Context(), append(restore, "--yes")...); err == nil || !strings.Contains(err.Error(), "stop them first") {
		t.Errorf("a restore under a pod: %v", err)
	}
	r.kubectl(t, "-n", shelf, "delete", "pod", "first")
	r.unused(t, shelf+"/first")
	wants(t, r.says(t, append(restore, "--yes")...), "is restored on peer-1")
	r.apply(t, shelf, holder("first", ""))
	wants(t, r.in(t, shelf, "first", "md5sum -c /data/sum; cat /data/moment; rm /data/large"), "OK", "second")
	r.says(t, "set", "backup-to", "off")
	r.kubectl(t, "-n", shelf, "delete", "pod", "first")
	r.unused(t, shelf+"/first")
}

func (r replicating) losses(t *testing.T) {
	ns, claim := r.namespace(t, "losses"), "losses/one"
	r.kubectl(t, "cordon", "peer-1") // through which the test asks
	r.apply(t, ns, replicatedClaim("one", "replicated", "16Mi", "")+holder("one", ""))
	r.in(t, ns, "one", "echo old >/data/file; sync")
	r.kubectl(t, "uncordon", "peer-1")
	v := r.volumeIs(t, claim, "Healthy")
	primary, other := r.hostsOf(t, v)[0], r.hostsOf(t, v)[1]

	must(t, r.Cut(other))
	r.in(t, ns, "one", "echo the-newer-data >/data/file; sync")
	must(t, errors.Join(r.Cut(primary), r.Reconnect(other)))
	r.back(t, other)
	r.volumeIs(t, claim, "Unavailable")
	r.says(t, "set", "replace-after", "5s")
	wants(t, r.says(t, "volume", "accept", claim, "--yes"), "lacks what was written since", "The replica on "+primary.Name+" may be newer")
	r.kubectl(t, "-n", ns, "delete", "pod", "one", "--force", "--ignore-not-found")
	r.apply(t, ns, holder("one", ""))
	wants(t, r.in(t, ns, "one", "cat /data/file"), "old")
	r.volumeIs(t, claim, "Healthy", "peer-1", other.Name)
	r.says(t, "set", "replace-after", "1m")
	must(t, r.Reconnect(primary))
	r.back(t, primary)
	r.newerReplicaIsKept(t, primary, v.Name, "the-newer-data")

	// A disk that has lost a copy.
	must(t, r.Peers[0].Stop(t.Context()))
	must(t, errors.Join(r.Peers[0].Kill(), os.RemoveAll(filepath.Dir(faults.Image(r.Peers[0], r.volumeIs(t, shelf+"/first", "Degraded").Name)))))
	r.back(t, r.Peers[0])
	r.volumeIs(t, shelf+"/first", "Degraded", "the replica on peer-1 has failed", "its directory is gone")
	r.says(t, "set", "replace-after", "5s")
	r.unused(t, shelf+"/first")
	r.says(t, "set", "replace-after", "1m")
}

// newerReplicaIsKept waits until a node has moved its superseded replica aside, finds the content in it, and deletes it as an operator would.
func (c *cluster) newerReplicaIsKept(t *testing.T, peer *lab.Peer, volume, content string) {
	t.Helper()
	kept := filepath.Join(peer.Dir, "copies", "kept")
	var images []string
	polling.Until(t, often, soon, "the newer replica is moved aside", func(context.Context) error {
		if images, _ = filepath.Glob(filepath.Join(kept, volume+".*", "image")); len(images) != 1 || faults.Image(peer, volume) != "" {
			return fmt.Errorf("kept are %v", images)
		}
		return nil
	})
	if !strings.Contains(read(t, images[0]), content) {
		t.Errorf("%s lacks the last write", images[0])
	}
	out, _ := peer.Command(t.Context(), "status") // it may report other problems
	wants(t, out, filepath.Dir(images[0]))
	must(t, os.RemoveAll(kept))
}

func (r replicating) restored(t *testing.T) {
	claim, file := shelf+"/first", filepath.Join(r.Dir, "backup")
	polling.Until(t, often, soon, "there is one volume", func(ctx context.Context) error {
		if all, err := r.volumes(ctx); len(all) != 1 {
			return errors.Join(fmt.Errorf("%+v", all), err)
		}
		return nil
	})
	r.says(t, "backup", file, "--allow=unencrypted")
	r.apply(t, shelf, holder("first", "nodeName: peer-2"))
	r.podIs(t, shelf, "first", "ready", ready)
	must(t, r.Cut(r.Peers[2]))
	r.in(t, shelf, "first", "echo after-the-backup >/data/file; sync")
	// The host with the oldest replica re-creates the cluster, and all hosts keep their replicas.
	for _, peer := range r.Peers {
		aside := filepath.Join(r.Dir, "copies-of-"+peer.Name)
		must(t, errors.Join(r.Cut(peer), os.Rename(filepath.Join(peer.Dir, "copies"), aside), peer.Wipe(), r.Reconnect(peer),
			os.Mkdir(peer.Dir, 0o700), os.Rename(aside, filepath.Join(peer.Dir, "copies"))))
	}
	first := r.Peers[2]
	_, err := first.Command(t.Context(), "backup", "restore-cluster", "--this-host", "--node-name", first.Name, file)
	must(t, errors.Join(err, first.Boot(t.Context())))
	r.volumeIs(t, claim, "Unsure", "peer-1", "peer-2")
	wants(t, r.says(t, "volume", "accept", claim), "What only the others have is lost", "Nothing was changed")
	token := strings.TrimSpace(r.says(t, "token", "create", "--quiet"))
	for _, peer := range r.Peers {
		if peer != first {
			must(t, peer.Boot(t.Context(), first.Address, "--token", token))
		}
		_, err := peer.Command(t.Context(), "image", "import", tools.image)
		must(t, err)
	}
	r.volumeIs(t, claim, "Healthy", "3 of 3")
	r.apply(t, shelf, holder("first", "nodeName: "+first.Name))
	wants(t, r.in(t, shelf, "first", "cat /data/file"), "after-the-backup")
	r.kubectl(t, "-n", shelf, "delete", "pod/first", "pvc/first")
}

func (r replicating) leaving(t *testing.T) {
	leaver := r.Peers[2]
	r.apply(t, shelf, replicatedClass("single", `parameters: {copies: "1"}, volumeBindingMode: WaitForFirstConsumer, reclaimPolicy: Retain`)+
		replicatedClaim("single", "single", "16Mi", "")+holder("single", "nodeName: "+leaver.Name))
	r.in(t, shelf, "single", "echo only-here >/data/file")
	v := r.volumeIs(t, shelf+"/single", "Healthy", "1 of 1 replicas in sync, on "+leaver.Name)
	awaitShards(t, r.Peers[0], 3, 0)
	out, err := leaver.Command(t.Context(), "leave")
	must(t, err)
	wants(t, out, "left the cluster")
	if image := faults.Image(leaver, v.Name); image != "" {
		t.Errorf("%s is left", image)
	}
	r.apply(t, shelf, holder("single", ""))
	wants(t, r.in(t, shelf, "single", "cat /data/file"), "only-here")

	r.kubectl(t, "-n", shelf, "delete", "pod/single", "pvc/single")
	if _, err := r.Peers[0].Command(t.Context(), "volume", "delete", v.Name); err == nil || !strings.Contains(err.Error(), "still refers to") {
		t.Errorf("deleting a volume that has its object: %v", err)
	}
	r.kubectl(t, "delete", "pv", v.Name)
	r.says(t, "volume", "delete", v.Name)
	r.nothingIsLeft(t)
}
