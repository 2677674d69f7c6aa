package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// scribe appends numbers to a file on a replicated volume, beside writes that it never syncs. It prints how many numbers it found, and
// which were acknowledged, to its host's console, whose log survives a power cut.
const scribe = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: scribe}
spec:
  selector: {matchLabels: {app: scribe}}
  template:
    metadata: {labels: {app: scribe}}
    spec:
      nodeSelector: {kubernetes.io/arch: ` + runtime.GOARCH + `}
      terminationGracePeriodSeconds: 1
      containers:
      - name: scribe
        image: shoal.local/web:demo
        securityContext: {privileged: true, runAsUser: 0}
        workingDir: /data
        command:
        - /busybox
        - sh
        - -ec
        - |
          touch numbers
          n=$(awk '$0 != NR {exit} {n = NR} END {print n + 0}' numbers)
          echo "scribe: found $n." >/console
          head -n $n numbers | dd of=whole conv=fsync status=none
          mv whole numbers
          sync
          while n=$((n + 1)); do
            dd if=/dev/urandom of=other$((n % 40)) bs=64k count=$((n % 3)) status=none
            echo $n | dd of=numbers oflag=append conv=notrunc,fsync status=none
            echo "scribe: acknowledged $n." >/console
            usleep 20000
          done
        volumeMounts: [{name: data, mountPath: /data}, {name: busybox, mountPath: /busybox}, {name: console, mountPath: /console}]
      volumes: [{name: busybox, hostPath: {path: /bin/busybox}}, {name: console, hostPath: {path: /dev/console}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
`

const scribeClaim = "data-scribe-0"

// volumes tests a replicated volume on the hosts' kernels, and cuts the power of all while it is written.
func (m *machines) volumes(ctx context.Context) error {
	if len(m.hosts) < 2 {
		return errors.New("a replicated volume takes two hosts")
	}
	client, err := m.client(m.hosts[0])
	if err != nil {
		return err
	}
	// The hosts may have booted for this step.
	if err := m.each(func(h *host) error { _, err := m.await(ctx, 3*time.Minute, h.name()+" is ready", h.ready); return err }); err != nil {
		return err
	}
	if err := errors.Join(m.forgetScribes(), m.importImage(ctx), m.apply(ctx, scribe)); err != nil {
		return err
	}
	if err := m.written(ctx, client); err != nil {
		return err
	}
	if err := m.undisturbed(ctx, client); err != nil {
		return err
	}
	var slowest time.Duration
	var acknowledged int
	for cut := range m.options.Cuts {
		if err := m.each((*host).cut); err != nil {
			return err
		}
		begun := time.Now()
		acknowledged = slices.Max(m.told("acknowledged"))
		if err := m.boot(ctx); err != nil {
			return err
		}
		if err := m.written(ctx, client); err != nil {
			return errors.Join(err, m.each(func(h *host) error { return h.journal(ctx) }))
		}
		found := m.told("found")
		if len(found) == 0 || slices.Min(found) < acknowledged {
			return fmt.Errorf("%d writes were acknowledged, and the volume had %v", acknowledged, found)
		}
		slowest = max(slowest, time.Since(begun))
		fmt.Fprintf(m.out, "    cut %d: %d writes were acknowledged, and %d are there\n", cut+1, acknowledged, slices.Min(found))
	}
	m.note("cuts of all hosts' power; writes that were acknowledged before the last; lost", fmt.Sprintf("%d; %d; 0", m.options.Cuts, acknowledged))
	m.note("power is back, until the volume is written and its copies are in sync; the slowest", seconds(m.hosts[0].theirs(slowest)))
	return m.sound(ctx, client)
}

// forgetScribes overwrites the scribes' output from earlier runs on hosts that have not rebooted since, because those numbers belong to
// another volume.
func (m *machines) forgetScribes() error {
	return m.each(func(h *host) error {
		said, err := os.ReadFile(h.file("console"))
		if err != nil {
			return err
		}
		console, err := os.OpenFile(h.file("console"), os.O_WRONLY, 0) // in place, because the host keeps appending
		if err != nil {
			return err
		}
		_, err = console.Write(bytes.ReplaceAll(said, []byte("scribe: "), []byte("former: ")))
		return errors.Join(err, console.Close())
	})
}

// told returns the numbers that scribes have printed with a keyword, in this run and since their hosts booted.
func (m *machines) told(word string) (numbers []int) {
	for _, h := range m.hosts {
		console, _ := os.ReadFile(h.file("console")) // a missing file has no output
		for _, match := range regexp.MustCompile(`scribe: `+word+` (\d+)\.`).FindAllSubmatch(console, -1) {
			n, _ := strconv.Atoi(string(match[1])) // digits
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// written waits until all replicas are in sync, and then for further writes.
func (m *machines) written(ctx context.Context, client kubernetes.Interface) error {
	for _, what := range []string{"the scribe writes", "the copies are in sync, and it goes on"} {
		before := len(m.told("acknowledged"))
		_, err := m.await(ctx, 3*time.Minute, what, func(ctx context.Context) error {
			if len(m.told("acknowledged")) < before+10 {
				return errors.Join(errors.New("too little was acknowledged"), podsReady(client, "app=scribe", 1)(ctx))
			}
			return claimIs(ctx, client, func(claim *corev1.PersistentVolumeClaim) bool {
				return slices.ContainsFunc(claim.Status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool { return c.Reason == "Healthy" })
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func claimIs(ctx context.Context, client kubernetes.Interface, good func(*corev1.PersistentVolumeClaim) bool) error {
	claim, err := client.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Get(ctx, scribeClaim, metav1.GetOptions{})
	if err == nil && !good(claim) {
		err = fmt.Errorf("the claim has %s: %v", claim.Status.Capacity.Storage(), claim.Status.Conditions)
	}
	return err
}

// undisturbed grows the mounted file system, and kills the processes that serve it. The scribe must not notice.
func (m *machines) undisturbed(ctx context.Context, client kubernetes.Interface) error {
	starts := len(m.told("found"))
	if _, err := m.kubectl(ctx, "", "patch", "pvc", scribeClaim, "-p", `{"spec":{"resources":{"requests":{"storage":"96Mi"}}}}`); err != nil {
		return err
	}
	took, err := m.await(ctx, time.Minute, "the volume has grown", func(ctx context.Context) error {
		return claimIs(ctx, client, func(claim *corev1.PersistentVolumeClaim) bool {
			return claim.Status.Capacity.Storage().String() == "96Mi"
		})
	})
	if err != nil {
		return err
	}
	m.note("ext4 grows under its pod", seconds(took))
	for _, h := range m.hosts {
		_, err := h.run(ctx, "pkill -KILL -f '^/var/lib/shoal/bin/peer-volumes-[0-9a-f]+ serve' || ! ls /var/lib/shoal/copies/*/image")
		if err = errors.Join(err, m.written(ctx, client)); err != nil {
			return err
		}
	}
	if len(m.told("found")) != starts {
		return errors.New("the scribe was started anew when its volume grew, or peer-volumes was killed")
	}
	m.note("`peer-volumes` is killed on each host: writes that failed", "0")
	return nil
}

// sound stops the scribe, checks all images, and deletes the volume.
func (m *machines) sound(ctx context.Context, client kubernetes.Interface) error {
	if _, err := m.kubectl(ctx, "", "delete", "statefulset", "scribe"); err != nil {
		return err
	}
	const check = `! grep -qs shoal- /sys/block/loop*/loop/backing_file && for image in /var/lib/shoal/copies/*/image; do
    if [ -e $image ]; then cp --sparse=always $image /var/tmp/image; debugfs -w -R "mkdir lost+found" /var/tmp/image >/dev/null 2>&1
      e2fsck -fn /var/tmp/image >/tmp/fsck 2>&1 && rm /var/tmp/image && cksum <$image || { cat /tmp/fsck; exit 1; }; fi; done`
	_, err := m.await(ctx, time.Minute, "the images are sound and equal", func(ctx context.Context) error {
		sums := make([]string, len(m.hosts))
		err := m.each(func(h *host) (err error) { sums[h.number-1], err = h.run(ctx, check); return err })
		sums = slices.DeleteFunc(sums, func(sum string) bool { return sum == "" })
		if err == nil && (len(sums) != 2 || sums[0] != sums[1]) {
			err = fmt.Errorf("their sums are %s", strings.Join(sums, ""))
		}
		return errors.Join(err, podsReady(client, "app=scribe", 0)(ctx))
	})
	if err != nil {
		return err
	}
	m.note("findings of `e2fsck -fn`; differences between the images", "none; none")
	if _, err := m.kubectl(ctx, "", "delete", "pvc", scribeClaim); err != nil {
		return err
	}
	if _, err := m.kubectl(ctx, "", "delete", "pv", "--all", "--wait=false"); err != nil { // the cluster keeps it for a day
		return err
	}
	_, err = m.await(ctx, time.Minute, "nothing is left of the volume", func(ctx context.Context) error {
		return m.each(func(h *host) error {
			_, err := h.run(ctx, "! ls -d /var/lib/shoal/copies/* 2>/dev/null && ! pgrep -a peer-volumes")
			return err
		})
	})
	return err
}
